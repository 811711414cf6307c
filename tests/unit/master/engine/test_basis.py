"""Which configuration each command works from, on the simulated cluster. test_operations.py draws sequences of the same."""

import json
import re
import shutil

import pytest

from k8s_core.master.minions import deployment
from k8s_core.model.config.schema import API, ORDER, PILLAR
from k8s_core.model.pki import pem
from k8s_core.model.runs.request import RebootArguments
from k8s_core.model.runs.result import Outcome
from tests.support.authority import Authority
from tests.support.simulated import pending_edits, simulated_pillar
from tests.support.simulated.operator_machine import NODES, next_commands, tree
from tests.support.simulated.pending_edits import ISSUER, KINDS, deployed, differences, effects, in_backup
from tests.support.simulated.simulation import Cluster, Interruption, Machine, address

RENDERED = [kind for kind in KINDS if kind != "syntax error"]
COMMANDS = {
    "timer": ("renew", {"scheduled": True}),
    "renew": ("renew", {"force": True}),
    "backup": ("backup", {}),
    "repair": ("repair", {"confirm": True}),
    "restore": ("restore", {"source": {"from": "c1"}}),
    "rotate_ca": ("rotate_ca", {"authority": ["etcd"]}),
    "rotate_service_account": ("rotate_service_account", {}),
    "replace keys": ("rotate_ca", {"authority": ["signer"], "overlap": False, "confirm": True}),
    "reboot": ("reboot", {"reboot": RebootArguments(timeout_s=0), "confirm": True}),
    "defragment": ("defragment", {}),
    "migrate": ("migrate", {}),
}
FLAG, TAKES = "scheduler:settings:v", "This command takes these edits from the pillar, and no others: "


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    pillar = {"workers": {"w1": address("w1")}, "encryption": keys("old")}
    cluster = Cluster(tmp_path_factory.mktemp("basis") / "pki", NODES, pillar)
    cluster.machines["w1"], cluster.writes_backups = Machine(), True
    assert (cluster.run("deploy").errors, cluster.run("backup").errors) == ([], [])
    return cluster


@pytest.fixture
def cluster(original, tmp_path):
    return original.copy(tmp_path / "pki")


@pytest.fixture
def unrecorded(cluster):
    cluster.forget_deployed()
    return cluster


def keys(*names):
    return [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": [*names]}}]}]


def edit(cluster, *kinds):
    for kind in kinds:
        pending_edits.edit(cluster, kind, 9)


def run(cluster, command):
    """Run one of COMMANDS to its end. A repair gets something to do."""
    workflow, arguments = COMMANDS[command]
    cluster.lacks_rbac = command == "repair"
    return restore(cluster, **arguments) if command == "restore" else cluster.run(workflow, **arguments)


def restore(cluster, source, **arguments):
    preview = cluster.run("restore", source=source, **arguments)
    if preview.errors:
        return preview
    return cluster.run("restore", source=source, token=re.search(r"confirm=(\w+)", preview.text)[1], **arguments)


def backup(cluster):
    return {"file": str(max((cluster.state / "sets").glob("*.tar.age")))}


def taken(trace):
    """Return the keys that a run says it takes from the pillar."""
    return {key for line in re.findall(f"{TAKES}(.*)\\.", trace.text) for key in line.split(", ")}


def status(cluster, /, **arguments):
    return cluster.run("status", test=True, **arguments).results[-1]


def pending(cluster):
    return status(cluster).fields["status"]["pending"]


def levels(cluster):
    """Return the flag that the edit ``flag`` sets, on each controller."""
    return [json.loads(cluster.machines[node].live["kube-scheduler"].settings)[0].get("v") for node in NODES]


def releases(cluster):
    return [cluster.machines[node].live[API].release for node in cluster.members]


def deploy_until(cluster, title, kind="stop", **arguments):
    """Interrupt a deploy just before the step with this title."""
    other = cluster.copy(cluster.directory.with_name("trial"))
    titles = [step.title for step in other.run("deploy", **arguments).steps]
    return cluster.run("deploy", Interruption(kind, titles.index(title)), **arguments)


# -- pending edits


@pytest.mark.slow
@pytest.mark.parametrize("kinds", [RENDERED, KINDS], ids=["valid pillar", "syntax error"])
@pytest.mark.parametrize("command", COMMANDS)
def test_command_applies_no_pending_edit(cluster, command, kinds):
    before = effects(cluster.machines), deployed(cluster), [*cluster.members]
    edit(cluster, *kinds)
    trace = run(cluster, command)
    assert (trace.errors, taken(trace), cluster.violations) == ([], set(), [])
    assert (effects(cluster.machines), deployed(cluster), [*cluster.members]) == before


@pytest.mark.parametrize("kind", KINDS)
def test_timer_renews_on_the_last_day_beside_a_pending_edit(cluster, kind):
    before = effects(cluster.machines)
    edit(cluster, kind)
    cluster.reach_last_day()
    assert run(cluster, "timer").errors == []
    assert (cluster.time_left().days > 20, effects(cluster.machines)) == (True, before)


def test_renewal_keeps_the_names_of_certificates(cluster):
    cluster.declare(endpoint={"host": "10.8.0.100"})
    assert run(cluster, "renew").errors == []
    assert "IP:10.8.0.100" not in pem.valid_for(cluster.share("c1")["apiserver.crt"])
    assert cluster.run("deploy").errors == []
    assert "IP:10.8.0.100" in pem.valid_for(cluster.share("c1")["apiserver.crt"])


@pytest.mark.parametrize("kinds", [RENDERED, KINDS], ids=["valid pillar", "syntax error"])
def test_backup_has_the_deployed_pillar(cluster, kinds):
    edit(cluster, *kinds)
    saved = in_backup(run(cluster, "backup").results[-1].fields["backup"])
    assert differences(deployed(cluster), saved) == {"etcd:release"}  # which the pillar leaves to the defaults


def test_reinstalled_controller_gets_the_deployed_configuration_from_a_restore(cluster):
    before = effects(cluster.machines)
    edit(cluster, "flag", "release", "object")
    cluster.machines["c3"] = Machine()
    assert (run(cluster, "restore").errors, effects(cluster.machines)) == ([], before)


def test_refused_deploy_records_nothing(cluster):
    before = deployed(cluster)
    cluster.declare(release="1.37.3", scheduler={"settings": {"no-such-flag": 1}})
    assert cluster.run("deploy").outcome is Outcome.FAILED
    assert (deployed(cluster), run(cluster, "renew").errors, releases(cluster)) == (before, [], ["1.37.2"] * 3)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["stop", "fail"])
@pytest.mark.parametrize("command", ["timer", "renew", "repair", "restore", "rotate_ca"])
def test_half_a_deploy_is_neither_finished_nor_undone(cluster, command, kind):
    edit(cluster, "flag", "release", "object", "kubelet")
    deploy_until(cluster, "Update the API server on c2", kind)
    before = effects(cluster.machines)
    assert releases(cluster) == ["1.37.9", "1.37.2", "1.37.2"]
    assert (run(cluster, command).errors, effects(cluster.machines)) == ([], before)
    assert (cluster.run("deploy").errors, releases(cluster), pending(cluster)) == ([], ["1.37.9"] * 3, [])


def test_renewal_does_not_complete_a_half_installed_controller(cluster):
    edit(cluster, "controller", "flag")
    deploy_until(cluster, "Update the controller manager and the scheduler on c9")
    before = effects(cluster.machines)
    cluster.reach_last_day()
    assert (run(cluster, "timer").errors, effects(cluster.machines), cluster.time_left().days > 20) == ([], before, True)


def test_edit_that_arrives_during_a_deploy_is_no_part_of_it(cluster, monkeypatch):
    def edit_and_apply(*arguments, apply=cluster.apply):
        cluster.declare(scheduler={"settings": {"v": 5}}, release="1.37.5", worker={"files": {"kubelet.yaml": {"maxPods": 5}}})
        return apply(*arguments)

    edit(cluster, "flag", "kubelet")
    with monkeypatch.context() as patch:
        patch.setattr(cluster, "apply", edit_and_apply)
        assert cluster.run("deploy").errors == []
    assert (levels(cluster), releases(cluster)) == ([9] * 3, ["1.37.2"] * 3)
    assert cluster.machines["w1"].kubelet.has("maxPods: 109")
    assert {*pending(cluster)} == {FLAG, "release", "worker:files:kubelet.yaml:maxPods"}


# -- the keys that a command takes


@pytest.mark.parametrize(
    ("workflow", "change", "key"),
    [
        ("rotate_encryption", {"encryption": keys("new")}, "encryption"),
        ("rotate_issuer", {"apiserver": {"settings": {ISSUER: ["https://new"]}}}, f"apiserver:settings:{ISSUER}"),
    ],
)
def test_rotation_takes_its_own_key_and_names_it(cluster, workflow, change, key):
    before, former = effects(cluster.machines), deployed(cluster)
    cluster.declare(**change)
    edit(cluster, *RENDERED)
    assert (taken(cluster.run(workflow, test=True)), deployed(cluster)) == ({key}, former)
    assert cluster.run(workflow).errors == []
    assert (differences(former, deployed(cluster)), effects(cluster.machines)) == ({key}, before)
    assert (run(cluster, "renew").errors, key in pending(cluster)) == ([], False)
    assert all("new" in cluster.machines[node].live[API].settings for node in NODES)


@pytest.mark.parametrize("workflow", ["rotate_encryption", "rotate_issuer"])
def test_rotation_that_exists_for_an_edit_needs_a_pillar_that_renders(cluster, workflow):
    edit(cluster, "syntax error")
    before, trace = tree(cluster.directory), cluster.run(workflow)
    assert (trace.outcome, "line 3" in trace.text, tree(cluster.directory)) == (Outcome.FAILED, True, before)


@pytest.mark.parametrize("kinds", [RENDERED, KINDS], ids=["valid pillar", "syntax error"])
@pytest.mark.parametrize(("name", "key"), [("c3", "controllers:c3"), ("w1", "workers:w1:address")])
def test_eviction_takes_only_the_omission_of_its_machine(cluster, name, key, kinds):
    before, former = effects(cluster.machines), deployed(cluster)
    edit(cluster, *kinds)
    cluster.declare([node for node in NODES if node != name])
    preview = cluster.run("evict", evict=name)
    assert (preview.outcome, taken(preview)) == (Outcome.UNCONFIRMED, {key})
    assert cluster.run("evict", evict=name, confirm=True).errors == []
    assert (differences(former, deployed(cluster)), effects(cluster.machines)) == ({key}, before)
    assert [*cluster.members] == [node for node in NODES if node != name]


def test_eviction_takes_null_in_workers_for_an_omission(cluster):
    cluster.declare(workers={"w1": None})
    assert cluster.run("evict", evict="w1", confirm=True).errors == []
    assert "w1" not in deployed(cluster).get("workers", {})


def test_eviction_takes_only_its_machine_from_a_pillar_without_the_cluster(cluster):
    former = deployed(cluster)
    del cluster.whole_pillar[PILLAR]
    assert cluster.run("evict", evict="w1", confirm=True).errors == []
    assert differences(former, deployed(cluster)) == {"workers:w1:address"}


def test_eviction_gives_no_new_key_to_another_controller_that_the_pillar_lacks(cluster):
    cluster.declare(["c1"])
    before, trace = tree(cluster.directory), cluster.run("evict", evict="c3", confirm=True)
    assert (next_commands(trace.text), tree(cluster.directory)) == (["salt-run k8s_rollout.deploy remove=c2,c3"], before)


def test_eviction_takes_a_key_that_was_replaced_in_the_pillar(cluster):
    cluster.declare(apiserver={"files": {name: {"pillar": f"site:{name}"} for name in ("ca", "text")}})
    cluster.whole_pillar["site"] = {"ca": Authority("stolen").crt, "text": "deployed"}
    assert cluster.run("deploy").errors == []
    cluster.declare(["c1", "c2"])
    site = cluster.whole_pillar["site"] = {"ca": Authority("new").crt, "text": "pending"}
    assert "also takes these keys and CAs from the pillar: site:ca." in cluster.run("evict", evict="c3").text
    assert cluster.run("evict", evict="c3", confirm=True).errors == []
    assert cluster.machines["c1"].deployed[API].pillar["site"] == {**site, "text": "deployed"}


def test_restore_takes_what_a_new_site_needs_and_sends_no_password(cluster):
    remote = {"type": "sftp", "host": address("c3"), "pass": "sesame"}
    cluster.declare(backups={"remotes": {"own": remote}}, apiserver={"files": {"text": {"pillar": "site:text"}}})
    cluster.whole_pillar["site"] = {"text": "deployed"}
    assert cluster.run("deploy").errors == []
    cluster.machines["c3"] = Machine(responds=False, is_on=False)
    cluster.declare(["c1", "c2", "c4"], backups={"remotes": {"own": {"host": address("c4")}}}, binaries={"mirror": "https://new"})
    cluster.whole_pillar["site"] = {"text": "pending"}
    trace = restore(cluster, {"from": "c1"})
    assert (trace.errors, taken(trace)) == ([], {"controllers:c3", "controllers:c4", "backups:remotes", "binaries:mirror"})
    assert "sesame" not in json.dumps(cluster.view)
    for copy in (cluster.machines[node].deployed[API] for node in cluster.members):
        assert (copy.pillar["site"], copy.declared["binaries"]["mirror"]) == ({"text": "deployed"}, "https://new")


def test_restore_with_a_downgrade_takes_back_half_an_upgrade(cluster):
    cluster.declare(release="1.38.0")
    deploy_until(cluster, "Update the API server on c2", skip=["*"])
    assert releases(cluster) == ["1.38.0", "1.37.2", "1.37.2"]
    cluster.declare(release="1.37.2")
    assert (restore(cluster, {"from": "c2"}, ignore=["downgrade"]).errors, releases(cluster)) == ([], ["1.37.2"] * 3)


def test_restore_on_new_machines_takes_their_addresses_and_no_upgrade(cluster):
    former, new = deployed(cluster), ["c4", "c5", "c6"]
    cluster.machines |= {node: Machine(responds=False, is_on=False) for node in NODES}
    edit(cluster, "release", "flag", "object", "worker")
    cluster.declare(new)
    files, preview = tree(cluster.directory), cluster.run("restore", source=backup(cluster))
    assert (taken(preview), tree(cluster.directory)) == ({f"controllers:{node}" for node in (*NODES, *new)}, files)
    cluster.wait(2)
    assert restore(cluster, backup(cluster)).errors == []
    assert ([*cluster.members], releases(cluster)) == (new, ["1.37.2"] * 3)
    assert differences(former, deployed(cluster)) == taken(preview)
    assert "team-9" not in str(effects(cluster.machines)) and not cluster.machines["w209"].kubelet.live
    assert (cluster.run("deploy").errors, releases(cluster)) == ([], ["1.37.9"] * 3)


def test_restore_leaves_no_edit_pending_if_a_new_controller_replaces_the_first(cluster):
    cluster.machines["c1"] = Machine(responds=False, is_on=False)
    cluster.declare(["c4", "c2", "c3"])
    assert (restore(cluster, {"from": "c2"}).errors, pending(cluster)) == ([], [])


def test_restore_drops_only_the_omitted_controller_that_is_gone(cluster):
    cluster.machines["c3"] = Machine(responds=False)
    cluster.declare(["c1"])
    trace = run(cluster, "restore")
    assert (trace.errors, taken(trace), [*cluster.members]) == ([], {"controllers:c3"}, ["c1", "c2"])


@pytest.mark.parametrize(("names", "expected"), [(("old", "older"), {"encryption"}), (("new", "old"), set()), (("new",), set())])
def test_restore_takes_encryption_keys_only_to_read_with(cluster, names, expected):
    (cluster.directory / "shared/older").write_bytes((cluster.directory / "shared/old").read_bytes())
    cluster.declare(encryption=keys(*names))
    former, trace = deployed(cluster), run(cluster, "restore")
    assert (trace.errors, taken(trace), differences(former, deployed(cluster))) == ([], expected, expected)


@pytest.mark.parametrize(
    ("release", "ignore", "expected"),
    [("1.36.3", ["downgrade"], "1.36.3"), ("1.36.3", [], "1.37.2"), ("1.37.1", ["downgrade"], "1.37.2")],
)
def test_restore_takes_a_release_only_for_an_overridden_minor_downgrade(cluster, release, ignore, expected):
    cluster.kubelets.kubelet("w1").release = "1.36.3"
    cluster.declare(release=release)
    trace = restore(cluster, {"from": "c1"}, ignore=ignore)
    assert (trace.errors, releases(cluster), deployed(cluster)["release"]) == ([], [expected] * 3, expected)
    assert taken(trace) == ({"release"} if expected == release else set())


# -- a cluster without a deployed configuration


@pytest.mark.parametrize("kind", KINDS)
def test_unrecorded_cluster_is_renewed_beside_a_pending_edit(unrecorded, kind):
    before = effects(unrecorded.machines)
    edit(unrecorded, kind)
    unrecorded.reach_last_day()
    assert run(unrecorded, "timer").errors == []
    assert (unrecorded.time_left().days > 20, effects(unrecorded.machines)) == (True, before)
    assert ([*unrecorded.members], deployed(unrecorded)) == (NODES, None)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("command", ["repair", "restore", "replace keys"])
def test_unrecorded_cluster_refuses_a_command_or_leaves_the_edit_out(unrecorded, command, kind):
    before = effects(unrecorded.machines)
    edit(unrecorded, kind)
    trace = run(unrecorded, command)
    reason = {"flag": "kube-scheduler (flag v)", "destination": "backups", "syntax error": "line 3"}.get(kind)
    assert (trace.outcome is Outcome.FAILED and reason in trace.text) if reason else trace.errors == []
    assert (effects(unrecorded.machines), [*unrecorded.members], deployed(unrecorded)) == (before, NODES, None)


def test_refusal_of_an_unrecorded_cluster_leads_to_a_plan(unrecorded):
    edit(unrecorded, "flag")
    assert next_commands(run(unrecorded, "repair").text) == ["salt-run k8s_rollout.plan"]


def test_backup_of_an_unrecorded_cluster_goes_to_no_pending_destination(unrecorded):
    unrecorded.declare(backups={"destination": str(unrecorded.state / "elsewhere"), "recipients": [pending_edits.RECIPIENT]})
    trace = unrecorded.run("backup", test=True)
    assert ("is not uploaded" in trace.text, trace.runs[0].config["backups"]["destination"]) == (True, "")


def test_first_deploy_records_the_configuration_and_restarts_nothing(unrecorded):
    before = {node: dict(machine.live) for node, machine in unrecorded.machines.items()}
    assert unrecorded.run("deploy").errors == []
    assert {node: machine.live for node, machine in unrecorded.machines.items()} == before
    edit(unrecorded, "flag")
    assert (run(unrecorded, "repair").errors, 9 in levels(unrecorded)) == ([], False)


# -- state.apply


def test_state_apply_is_recorded_if_the_master_cannot_render_a_controllers_pillar(cluster, monkeypatch):
    edit(cluster, "flag")
    cluster.apply_states(NODES)
    monkeypatch.setattr(simulated_pillar.Pillar, "of_controller", lambda *_: {})
    run(cluster, "backup")
    assert simulated_pillar.of_master(cluster, "c1").declared == deployed(cluster)
    assert deployed(cluster)["scheduler"]["settings"]["v"] == 9


def test_highstate_does_not_deploy_a_controller_that_was_never_installed(cluster):
    cluster.declare([*NODES, "c4"])
    cluster.view = {"source": "pillar"}
    for node in NODES:
        simulated_pillar.keep(cluster, node, ORDER)
    assert (run(cluster, "renew").errors, [*deployed(cluster)["controllers"]]) == ([], NODES)
    assert pending(cluster) == ["controllers:c4"]


@pytest.mark.parametrize("command", ["timer", "renew", "repair"])
@pytest.mark.parametrize("nodes", [NODES, ["c2"]], ids=["all", "one"])
def test_state_apply_is_neither_taken_back_nor_spread(cluster, nodes, command):
    edit(cluster, "flag", "object")
    cluster.apply_states(nodes)
    before = effects(cluster.machines)
    assert [level == 9 for level in levels(cluster)] == [node in nodes for node in NODES]
    assert (run(cluster, command).errors, effects(cluster.machines)) == ([], before)
    assert (FLAG in pending(cluster), "scheduler" in deployed(cluster)) == (nodes != NODES, nodes == NODES)


def test_status_counts_state_apply_as_a_deploy_of_the_control_plane_alone(cluster):
    edit(cluster, "flag", "kubelet")
    cluster.apply_states(NODES)
    files = tree(cluster.directory)
    assert (pending(cluster), tree(cluster.directory)) == (["worker:files:kubelet.yaml:maxPods"], files)


def test_edit_after_state_apply_stays_pending(cluster):
    edit(cluster, "flag")
    cluster.apply_states(NODES)
    cluster.declare(scheduler={"settings": {"v": 5}})
    assert (run(cluster, "repair").errors, levels(cluster), pending(cluster)) == ([], [9] * 3, [FLAG])


def test_backup_after_state_apply_has_its_edit(cluster):
    edit(cluster, "flag")
    cluster.apply_states(NODES)
    assert in_backup(run(cluster, "backup").results[-1].fields["backup"])["scheduler"] == {"settings": {"v": 9}}


# -- the status


@pytest.mark.parametrize(
    ("kind", "named"),
    [
        ("flag", FLAG),
        ("release", "release"),
        ("controller", "controllers:c9"),
        ("missing controller", "controllers:c2"),
        ("worker", "workers:w209"),
        ("missing worker", "workers:w1"),
        ("kubelet", "worker:files:kubelet.yaml:maxPods"),
        ("object", "objects:team-9"),
        ("destination", "backups:destination"),
        ("syntax error", "the pillar cannot be read"),
    ],
)
def test_status_names_a_pending_edit_in_one_line_and_finds_no_problem(cluster, kind, named):
    edit(cluster, kind)
    result = status(cluster)
    (line,) = re.findall("Pending edits: +(.*)", result.summary)
    assert (named in line, line.endswith("See `salt-run k8s_rollout.plan`."), result.fields["problems"]) == (True, True, [])


def test_status_says_that_no_edit_is_pending(cluster):
    assert re.findall("Pending edits: +(.*)", status(cluster).summary) == ["none"]


def test_invalid_edit_is_no_problem_of_the_cluster(cluster):
    cluster.whole_pillar = {PILLAR: {**cluster.whole_pillar[PILLAR], "schedular": {"settings": {"v": 3}}}}
    assert (status(cluster).fields["problems"], pending(cluster)) == ([], ["schedular:settings:v"])
    assert run(cluster, "renew").errors == []


# -- finding the configuration


@pytest.mark.parametrize("name", ["east", None], ids=["by name", "as the only one"])
def test_named_cluster_is_renewed_while_the_pillar_does_not_render(tmp_path, name):
    cluster = Cluster(tmp_path / "pki", ["c1"])
    cluster.name = "east"
    cluster.declare()
    assert cluster.run("deploy", cluster="east").errors == []
    assert deployment.indexed(cluster.opts) == {"east": str(cluster.directory)}
    edit(cluster, "syntax error")
    cluster.reach_last_day()
    assert (cluster.run("renew", scheduled=True, cluster=name).errors, cluster.time_left().days > 20) == ([], True)
    assert status(cluster, cluster=name).fields["status"]["pending"] == [PILLAR]


def test_configuration_is_found_without_the_masters_cache(cluster):
    shutil.rmtree(cluster.opts["cachedir"])
    edit(cluster, "flag")
    assert (run(cluster, "repair").errors, 9 in levels(cluster)) == ([], False)


def test_damaged_configuration_is_named_and_not_replaced_by_the_pillar(cluster):
    (cluster.directory / deployment.FILE).write_text("{")
    edit(cluster, "flag")
    assert f"{cluster.directory / deployment.FILE} is damaged" in run(cluster, "repair").errors[0][0]
    assert 9 not in levels(cluster)
