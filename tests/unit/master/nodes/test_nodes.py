"""Declared nodes in the simulated cluster: order, interruptions, and how they meet other commands."""

from dataclasses import replace

import pytest

from k8s_core.errors import ConfigError
from k8s_core.master.backup.steps import RefreshBackupKeys
from k8s_core.master.pki import shares
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import workers
from k8s_core.model.formats import toml
from k8s_core.model.nodes import drain, node_reports
from k8s_core.model.runs.request import RebootArguments, WorkerArguments
from k8s_core.model.runs.result import Outcome, Result
from tests.support.simulated.kubelets import MORE_PODS, NEW, OLD, WORKERS, batches, founded, of_kubelets, planned
from tests.support.simulated.simulation import Interruption, Machine, address


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return founded(tmp_path_factory.mktemp("nodes") / "pki", worker={"on_controllers": True, "batch_size": 2})


@pytest.fixture
def cluster(original, tmp_path):
    return original.copy(tmp_path / "pki")


def switch_off(cluster, name):
    cluster.machines[name].responds = cluster.machines[name].is_on = False


def test_one_node_then_batches_then_each_controller(cluster):
    cluster.declare(release=NEW)
    assert batches(cluster.run("deploy")) == [["w1"], ["w2", "w3"], ["w4"], ["c1"], ["c2"]]
    assert ({*of_kubelets(cluster, "release").values()}, cluster.violations) == ({NEW}, [])
    assert batches(cluster.run("deploy")) == []


@pytest.mark.parametrize("is_pinned", [False, True])
def test_dry_run_names_refused_downloads_of_a_machine_without_modules(cluster, is_pinned):
    checksums = {name: {"arm64": f"sha256:{'a' * 64}"} for name in ("kubelet", "kube-proxy") if is_pinned}
    cluster.declare(workers={"w5": address("w5")}, binaries={"mirror": "http://mirror", "checksums": checksums})
    cluster.machines["w5"] = Machine()
    cluster.responses["k8s_node.survey"] = "'k8s_node.survey' is not available."
    warnings = [warning for result in cluster.run("deploy", test=True).results for warning in result.warnings]
    refusals = [warning for warning in warnings if warning.startswith("w5: deploy will refuse") and "plain http" in warning]
    assert len(refusals) == (0 if is_pinned else 2)


def test_dry_run_changes_nothing(cluster):
    cluster.declare(release=NEW, workers={"w4": None, "w5": address("w5")})
    cluster.machines["w5"] = Machine()
    before = {path: path.read_bytes() for path in cluster.directory.rglob("*") if path.is_file()}, cluster.snapshot()
    trace = cluster.run("deploy", test=True, confirm=True)
    assert planned(trace)[:2] == [["w5"], ["w1"]] and "w4 would be drained and removed." in [own.message for own in trace.results]
    assert before == (
        {path: path.read_bytes() for path in cluster.directory.rglob("*") if path.is_file()},
        cluster.snapshot(),
    )


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["stop", "kill"])
def test_upgrade_resumes_after_any_step(tmp_path, kind):
    start = founded(tmp_path / "pki", ["w1", "w2"])
    start.machines["w2"].kubelet.cordon = "operator"
    start.declare(release=NEW, rollout={"ignore": ["last-worker"]})
    titles = [step.title for step in start.copy(tmp_path / "whole").run("deploy").steps]
    for after in range(titles.index("Survey the nodes"), len(titles)):
        cluster = start.copy(tmp_path / f"pki-{after}")
        cluster.run("deploy", Interruption(kind, after))
        assert kind == "kill" or not cluster.machines["w1"].kubelet.cordon
        assert (cluster.run("deploy").errors, cluster.violations) == ([], [])
        kubelets = [cluster.machines[name].kubelet for name in ("w1", "w2")]
        assert [(own.release, own.cordon) for own in kubelets] == [(NEW, ""), (NEW, "operator")]
        is_in_gate = kind == "kill" and titles[after].startswith(("Check that w", "Record the update"))  # so it is repeated
        assert sum(own.restarts for own in kubelets) == 4 + is_in_gate


def test_failed_change_reaches_no_further_node(cluster):
    cluster.machines["w3"].kubelet.fails = True
    cluster.declare(release=NEW)
    trace = cluster.run("deploy")
    assert batches(trace) == [["w1"], ["w2", "w3"]] and "w3: kubelet keeps exiting. It was rolled back." in trace.text
    assert {*of_kubelets(cluster, "cordon").values()} == {""}
    assert batches(cluster.run("deploy")) == [["w3"]]
    assert batches(cluster.run("renew", scheduled=True)) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "step"), [("stop", "Survey"), ("stop", "Apply"), ("stop", "ApplyChange"), ("kill", "ApplyChange")]
)
def test_timer_does_not_finish_a_stopped_rollout(cluster, kind, step):
    cluster.declare(worker=MORE_PODS, scheduler={"settings": {"v": 3}})
    cluster.run("deploy", Interruption(kind, step))

    def machines():
        """A renewal does bring the keys and the deployed pillar to the scheduled backups."""
        return {name: replace(machine, backup_keys="") for name, machine in cluster.snapshot().items()}

    before = machines()
    for _ in range(2):
        cluster.wait(30 * 86400)
        trace = cluster.run("renew", scheduled=True)
        assert (trace.errors, machines()) == ([], before)
        assert not {"objects", "backups"} & {sls for step in trace.steps for sls in getattr(step, "sls", ())}
    credentials = of_kubelets(cluster, "credentials")
    assert cluster.run("renew", scheduled=True, force=True).errors == []
    assert all(renewed != credentials[name] for name, renewed in of_kubelets(cluster, "credentials").items())
    assert (cluster.run("deploy").errors, cluster.pending("c1")) == ([], {})


def test_timer_adds_no_controller_after_a_stop(cluster):
    cluster.declare(["c1", "c2", "c3"])
    cluster.run("deploy", Interruption("stop", "Begin"))
    cluster.run("renew", scheduled=True)
    assert cluster.machines["c3"].live == {}
    assert cluster.run("deploy").errors == []


def test_timer_upgrades_and_drains_no_node(cluster):
    cluster.declare(release=NEW)
    trace = cluster.run("renew", scheduled=True)
    assert (trace.errors, batches(trace), "k8s_api.evict" in cluster.jobs) == ([], [], False)
    assert {*of_kubelets(cluster, "release").values()} == {OLD}


@pytest.mark.parametrize(
    ("fault", "names"),
    [({"swap": ["/swap"]}, WORKERS), ({"server_error": "No route"}, WORKERS), ({"foreign": "kubelet.service"}, ["w4"])],
    ids=str,
)
def test_nodes_are_refused_before_the_control_plane_changes(cluster, fault, names):
    for name in names:
        cluster.machines[name].kubelet.facts = fault
    cluster.declare(release=NEW)
    before, trace = cluster.snapshot(), cluster.run("deploy")
    assert (trace.outcome, cluster.snapshot(), "skip='*'" in trace.text) == (Outcome.FAILED, before, True)
    assert cluster.due("c1")
    cluster.declare(["c1", "c2", "c3"])
    trace = cluster.run("deploy", skip=["*"])
    assert (trace.errors, batches(trace), [cluster.due(name) for name in ("c1", "c2", "c3")]) == ([], [], [[], [], []])
    for name in names:
        cluster.machines[name].kubelet.facts = {}
    trace = cluster.run("deploy")
    assert (trace.errors, {name for batch in batches(trace) for name in batch} >= {*WORKERS}) == ([], True)


@pytest.mark.parametrize("component", ["kube-apiserver", "kube-scheduler"])
def test_node_blocks_no_repair_of_the_control_plane(cluster, component):
    cluster.machines["w4"].kubelet.facts = {"swap": ["/swap"]}
    cluster.machines["c1"].running.discard(component)
    cluster.declare(worker=MORE_PODS)
    assert (cluster.run("deploy").outcome, cluster.due("c1")) == (Outcome.FAILED, [])


def test_pod_without_an_owner_blocks_only_a_node_that_needs_a_reboot(cluster):
    cluster.machines["w4"].kubelet.has_unmanaged_pod = True
    assert "w4: it cannot be drained: the pod shop/debug has no owner" in cluster.run("reboot", confirm=True).text
    assert [name for name, machine in cluster.machines.items() if not machine.boots] == ["w4"]
    cluster.machines["w4"].requires_reboot = False
    assert cluster.run("reboot", confirm=True, reboot=RebootArguments(if_required=True)).errors == []


def test_change_that_takes_a_minion_down_reaches_no_further_node(cluster):
    cluster.declare(worker=MORE_PODS)
    assert batches(cluster.run("deploy", Interruption("crash", "ApplyChange", "w1"))) == [["w1"]]
    trace = cluster.run("deploy")
    assert batches(trace) == [] and "w1: has not responded since it got this change" in trace.text
    cluster.declare(workers={"w1": None})
    assert batches(cluster.run("deploy"))[0] == ["w2"]


@pytest.mark.slow
@pytest.mark.parametrize("facts", [{"files": None}, {"runtime": {}}, {"releases": [1]}, {"credentials": {"a": []}}])
def test_nonsense_of_a_worker_stops_no_replacement_of_keys(cluster, facts):
    cluster.machines["w2"].kubelet.facts = facts
    cluster.declare(worker={"release": NEW})  # nor does a declaration that a deploy refuses
    trace = cluster.run("rotate_ca", authority="kubernetes", overlap=False, confirm=True)
    assert trace.errors == [] and "w2: Cannot be surveyed" in trace.text
    assert cluster.machines["w3"].kubelet.credentials == shares.credentials(cluster.config["pki"], "w3")


def test_kubelet_registers_a_deleted_node_again(cluster):
    cluster.machines["c1"].kubelet.marks = None
    assert batches(cluster.run("deploy")) == [["c1"]]
    assert cluster.machines["c1"].kubelet.marks["taints"] == [workers.CONTROL_PLANE_TAINT]


def test_blocked_drain_ends_and_uncordons(cluster):
    cluster.machines["w1"].kubelet.blockers = [
        {"pod": "shop/db-0", "uid": "1", "cause": "budget", "reason": "The disruption budget db needs 1 healthy pods"}
    ]
    cluster.declare(release=NEW, worker={"drain_timeout_s": 0.01})
    trace = cluster.run("deploy")
    assert "pod shop/db-0: The disruption budget db" in trace.text and "w1: its drain did not end within 0.01 s" in trace.text
    assert (batches(trace), cluster.machines["w1"].kubelet.cordon) == ([["w2"], ["w3", "w4"], ["c1"], ["c2"]], "")


@pytest.mark.parametrize(
    ("facts", "error"),
    [
        ({"runtime": {"managed": False, "version": "1.4.13", "error": ""}}, "containerd 1.4.13 is too old"),
        ({"runtime": {"managed": True, "version": "", "error": ""}, "is_debian": False}, "has no container runtime"),
        ({"foreign": "/usr/lib/systemd/system/kubelet.service"}, "has a kubelet that the formula did not install"),
    ],
)
def test_declaration_that_does_not_fit_a_node_holds_all_unless_that_is_skipped(cluster, facts, error):
    cluster.machines["w4"].kubelet.facts = facts
    cluster.declare(worker=MORE_PODS)
    trace = cluster.run("deploy")
    assert (trace.outcome, batches(trace)) == (Outcome.FAILED, [])
    assert trace.results[-1].message.startswith("w4: ") and error in trace.text and "skip=w4" in trace.text
    assert batches(cluster.run("deploy", skip=["w4"])) == [["w1"], ["w2", "w3"], ["c1"], ["c2"]]


@pytest.mark.parametrize(
    ("facts", "error"),
    [
        ({"swap": ["/swap.img"]}, "swap is on (/swap.img)"),
        ({"cgroup_v1": True}, "uses cgroup v1"),
        ({"server_error": "timed out"}, "cannot reach the API at https://10.8.0.1:6443: timed out"),
        ({"advertised": ["eth0"]}, "eth0 would lose its IPv6 default route"),
        ({"untrusted": "/etc/kubernetes lets another account replace what root runs."}, "lets another account"),
        ({"test": True}, "`test: True`"),
    ],
)
def test_machine_that_fails_the_preflight_is_set_aside(cluster, facts, error):
    cluster.machines["w4"].kubelet.facts = facts
    cluster.declare(worker=MORE_PODS)
    trace = cluster.run("deploy")
    assert (trace.outcome, batches(trace)) == (Outcome.FAILED, [["w1"], ["w2", "w3"], ["c1"], ["c2"]])
    assert error in trace.results[-1].fields["set_aside"]["w4"]


def test_refused_newcomer_leaves_no_trace(cluster):
    cluster.machines |= {"w5": Machine(), "w7": Machine()}
    cluster.declare(workers={"w5": "10.9.9.9", "w6": address("w6"), "w7": address("w7")})
    assert "w6: Its Salt key is not accepted" in cluster.run("deploy").text
    assert shares.managed(cluster.config["pki"]) == ["c1", "c2", *WORKERS, "w7"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("workflow", "arguments"),
    [
        ("deploy", {}),
        ("renew", {"force": True}),
        ("rotate_ca", {"authority": "kubernetes"}),
        ("rotate_ca", {"authority": "kubernetes", "overlap": False, "confirm": True}),
        ("reboot", {"confirm": True}),
    ],
)
def test_dead_worker_blocks_nothing_and_catches_up(cluster, workflow, arguments):
    switch_off(cluster, "w2")
    trace = cluster.run(workflow, **arguments)
    assert len(trace.errors) == (workflow == "reboot") and "w2: The minion does not respond" in trace.text
    cluster.machines["w2"].responds = cluster.machines["w2"].is_on = True
    assert cluster.run("deploy").errors == []
    assert of_kubelets(cluster, "credentials") == {
        name: shares.credentials(cluster.config["pki"], name) for name in cluster.machines
    }


def test_rotation_resumes_although_no_api_server_lists_the_nodes(cluster):
    assert cluster.run("rotate_ca", authority="kubernetes", until="trust").errors == []
    switch_off(cluster, "w2")
    cluster.machines["c1"].running.discard("kube-apiserver")
    cluster.responses["k8s_api.listed"] = "ERROR: the API server does not respond"
    cluster.run("rotate_ca", authority="kubernetes")
    assert cluster.due("c1") == []


def test_rotation_does_not_cut_off_a_kubelet_whose_minion_is_silent(cluster):
    cluster.machines["w2"].responds = False
    assert "would be cut off. Nothing was changed" in cluster.run("rotate_ca", authority="kubernetes").text
    assert cluster.run("rotate_ca", authority="kubernetes", until="trust").errors == []
    assert "would be cut off. Nothing was changed" in cluster.run("rotate_ca", authority="kubernetes").text
    assert cluster.run("rotate_ca", authority="kubernetes", until="sign").errors == []
    assert "Both CAs are still trusted" in cluster.run("rotate_ca", authority="kubernetes").text
    cluster.machines["w2"].responds = True
    assert cluster.run("rotate_ca", authority="kubernetes").errors == []


@pytest.mark.parametrize(
    ("workflow", "arguments"), [("rotate_ca", {"authority": "signer"}), ("renew", {"scheduled": True, "confirm": True})]
)
def test_other_commands_change_no_kubelet(cluster, workflow, arguments):
    cluster.declare(worker=MORE_PODS, workers={"w4": None})
    trace = cluster.run(workflow, **arguments)
    assert (trace.errors, batches(trace), bool(cluster.machines["w4"].kubelet.files)) == ([], [], True)


def test_removal_needs_a_confirmation_by_hand(cluster):
    cluster.declare(workers={"w4": None})
    assert "w4: no longer declared" in cluster.run("deploy").text
    assert cluster.run("worker", worker=WorkerArguments("w4", address("w4"))).outcome is Outcome.FAILED
    assert cluster.run("deploy", confirm=True).errors == []
    own = cluster.machines["w4"].kubelet
    assert (own.files, own.marks, own.has_pods, "w4" in shares.names(cluster.config["pki"])) == ({}, None, False, False)


def test_plan_lists_its_changes_of_nodes_under_their_heading(cluster):
    cluster.declare(workers={"w4": None})
    cluster.machines["w2"].kubelet.facts["unprepared"] = ["nftables"]
    cluster.machines["w3"].kubelet.facts["has_plugin_update"] = True
    trace = cluster.run("deploy", test=True)
    assert [step.subject for step, result in zip(trace.steps, trace.results, strict=True) if result.changes] == ["nodes"] * 4


def test_removal_waits_for_storage_before_each_working_node(cluster):
    condition = {"api_version": "example.com/v1", "resource": "volumes", "field": "status.state", "one_of": ["healthy"]}
    cluster.declare(workers={"w3": None, "w4": None}, worker={"between_waves": {"storage": condition | {"timeout_s": 300}}})
    cluster.rebuild_s = 400
    assert "between_waves:storage: not met within 300 s" in cluster.run("deploy", remove=["w3", "w4"]).errors[0][0]
    assert [name for name, files in of_kubelets(cluster, "files").items() if not files] == ["w3"]
    assert cluster.run("deploy", remove=["w3", "w4"]).errors == []
    assert [name for name, files in of_kubelets(cluster, "files").items() if not files] == ["w3", "w4"]


def test_confirmation_names_the_nodes(cluster):
    cluster.declare(workers={"w4": None})
    assert "To drain and remove: salt-run k8s_rollout.deploy remove=w4" in cluster.run("deploy").text
    cluster.declare(workers=dict.fromkeys(WORKERS))  # as if the key rendered empty
    before = cluster.snapshot()
    assert "To remove them: salt-run k8s_rollout.deploy remove=w1,w2,w3,w4" in cluster.run("deploy", confirm=True).errors[0][0]
    assert "c1 is still declared" in cluster.run("deploy", remove=["w4", "c1"]).errors[0][0]
    assert cluster.run("deploy", remove=["w[34]"]).errors[0][0].endswith("k8s_rollout.deploy remove=w3,w4")
    assert "w44 is not a machine" in cluster.run("deploy", remove=["w44"]).errors[0][0]
    assert cluster.snapshot() == before
    for _ in range(2):
        assert cluster.run("deploy", remove=["w4"], confirm=True).errors == []
        assert [name for name, files in of_kubelets(cluster, "files").items() if not files] == ["w4"]


@pytest.mark.parametrize(("kind", "cordoned"), [("kill", ["w3", "w4"]), ("stop", ["w3"])])
def test_leaving_nodes_get_no_evicted_pods(cluster, kind, cordoned):
    cluster.declare(workers={"w3": None, "w4": None})
    cluster.run("deploy", Interruption(kind, "RemoveNode"), confirm=True)
    assert [name for name, cordon in of_kubelets(cluster, "cordon").items() if cordon] == cordoned
    assert (cluster.run("deploy", remove=["w3", "w4"]).errors, cluster.machines["w4"].kubelet.marks) == ([], None)


def test_newer_kubelets_are_refused_before_anything_is_touched(cluster):
    cluster.declare(worker={"release": NEW}, scheduler={"settings": {"v": 2}})
    trace = cluster.run("deploy")
    assert [step.title for step in trace.steps] == ["Survey the controllers", "Compare with the plan", "Check the nodes"]
    assert f"worker:release: {NEW} is newer than the API servers of {OLD}" in trace.text


@pytest.mark.parametrize("pause_s", [0, 86400])
def test_reboot_stops_at_a_worker_that_does_not_return(cluster, pause_s):
    cluster.machines["w2"].on_reboot = "hang"
    assert "w2: it did not return" in cluster.run("reboot", confirm=True, reboot=RebootArguments(timeout_s=0)).text
    assert [name for name, cordon in of_kubelets(cluster, "cordon").items() if cordon] == ["w2"]
    cluster.machines["w2"].responds = cluster.machines["w2"].is_on = True
    cluster.machines["w2"].on_reboot = "boot"
    cluster.wait(pause_s)
    assert (cluster.run("reboot", confirm=True).errors, cluster.violations) == ([], [])
    assert ({machine.boots for machine in cluster.machines.values()}, {*of_kubelets(cluster, "cordon").values()}) == ({1}, {""})


def test_reboot_heeds_a_workers_test_mode(cluster):
    cluster.machines["w2"].kubelet.facts = {"test": True}
    assert "w2: Salt's setting `test: True`" in cluster.run("reboot", confirm=True).text
    assert [name for name, machine in cluster.machines.items() if not machine.boots] == ["w2"]


def test_backups_get_the_masters_files_after_their_last_change(cluster, monkeypatch):
    snapshots = []

    def files():
        return {path: path.read_bytes() for path in cluster.directory.rglob("*") if path.is_file()}

    monkeypatch.setattr(RefreshBackupKeys, "execute", lambda self, run: snapshots.append(files()) or Result())
    cluster.machines["w5"] = Machine()
    backups = {"schedule": "hourly", "recipients": ["age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"]}
    cluster.declare(backups=backups, workers={"w4": None, "w5": address("w5")})
    assert cluster.run("deploy", confirm=True).errors == []
    assert snapshots[-1] == files()


def test_status_names_nodes(cluster):
    switch_off(cluster, "w2")
    cluster.machines["w3"].kubelet.release = "1.32.0"
    result = cluster.run("status", test=True).results[-1]
    assert "5 of 6 ready (1.32.0, 1.36.3); not ready: w2; out of skew: w3 (1.32.0)" in result.summary
    problems = [(problem["nodes"], problem["cause"]) for problem in result.fields["problems"]]
    assert problems == [(["w2"], "NodeNotReady"), (["w3"], "NodeVersionSkew")]


def test_number_of_jobs_does_not_depend_on_the_number_of_workers(tmp_path):
    jobs = []
    for count in (1, 12):
        cluster = founded(tmp_path / f"pki-{count}", [f"w{number}" for number in range(1, count + 1)])
        cluster.jobs.clear()
        assert cluster.run("deploy").errors == []
        jobs.append(cluster.jobs)
    assert jobs == [["k8s_controller.survey", "k8s_api.listed", "k8s_node.survey"]] * 2


# -- the pillar


def test_spellings_of_a_worker(resolve):
    entry = {"address": "10.8.0.202/24", "labels": {"rack": 7, "gpu": True}, "taints": [{"key": "a/b", "effect": "NoExecute"}]}
    config = resolve({"workers": {"worker-1": "10.8.0.201", "worker-2": entry, "controller-1": "10.8.0.101"}}, node=None)
    assert [(node.name, node.address, node.marks, node.is_controller) for node in workers.declared(config).values()] == [
        ("worker-1", "10.8.0.201", {"labels": {}, "taints": []}, False),
        ("worker-2", "10.8.0.202", {"labels": {"rack": "7", "gpu": "true"}, "taints": ["a/b:NoExecute"]}, False),
        ("controller-1", "10.8.0.101", {"labels": {workers.CONTROL_PLANE: ""}, "taints": []}, True),
    ]


@pytest.mark.parametrize(
    ("pillar", "error"),
    [
        ({"workers": {"w": "nowhere"}}, "workers:w: 'nowhere' is not an IP address"),
        ({"workers": {"w": {"labels": {"a": "b"}}}}, "workers:w:address: missing"),
        ({"workers": {"W_1": "10.8.0.201"}}, "workers:W_1: cannot be the name of a Node"),
        ({"workers": {"w": "10.8.0.101"}}, "workers:w: 10.8.0.101 belongs to controller-1"),
        ({"workers": {"controller-1": "10.8.0.201"}}, "is not the address of this controller"),
        ({"workers": {"w": {"address": "10.8.0.201", "taints": ["gpu"]}}}, "is not a taint"),
        ({"workers": {"w": {"address": "10.8.0.201", "taints": ["a=1:NoSchedule", "a=2:NoSchedule"]}}}, "a:NoSchedule twice"),
        ({"workers": {"w": {"address": "10.8.0.201", "labels": {"a b": "c"}}}}, "labels:a b: not the key of a label"),
        ({"worker": {"on_controllers": True}, "conf_dir": "/etc/kubernetes"}, "conf_dir: a kubelet has its files in"),
        ({"worker": {"on_controllers": True, "release_dir": "/opt/kubernetes"}}, "each needs its own"),
        ({"worker": {"on_controllers": True, "files": {"kubelet.service": "[Service]\n"}}}, "`ExecStart=kubelet`"),
        ({"worker": {"on_controllers": True, "files": {"kubelet.yaml": None}}}, "declared nodes need this file"),
    ],
)
def test_bad_declaration_has_one_error(resolve, pillar, error):
    with pytest.raises(ConfigError) as caught:
        resolve(pillar, node=None)
    assert len(caught.value.errors) == 1 and error in caught.value.errors[0]


def test_containerds_configuration_is_toml():
    tomllib = pytest.importorskip("tomllib")
    document = {"version": 2, "plugins": {"a.b": {"empty": {}, "list": [{"x": 1.5}, "\x7f\n😀"], "c": {"d": {"on": True}}}}}
    assert tomllib.loads(toml.dump(document)) == document


# -- objects of the API


@pytest.mark.parametrize(
    ("managers", "cordon"), [([node_schema.CORDON_MANAGER], "formula"), (["kubectl"], "operator"), ([], "operator")]
)
def test_cordon_belongs_to_whoever_set_it_last(managers, cordon):
    fields = [{"manager": manager, "fieldsV1": {"f:spec": {"f:unschedulable": {}}}} for manager in managers]
    assert node_reports.summarize({"metadata": {"managedFields": fields}, "spec": {"unschedulable": True}})["cordon"] == cordon


@pytest.mark.parametrize(
    ("metadata", "phase", "leaves"),
    [
        ({}, "Running", True),
        ({"ownerReferences": [{"kind": "ReplicaSet", "controller": True}]}, "Pending", True),
        ({"ownerReferences": [{"kind": "DaemonSet", "controller": True}]}, "Running", False),
        ({"annotations": {drain.MIRROR: "hash"}}, "Running", False),
        ({}, "Succeeded", False),
    ],
)
def test_which_pods_a_drain_evicts(metadata, phase, leaves):
    assert drain.must_leave({"metadata": metadata, "status": {"phase": phase}}) is leaves


def test_change_that_was_rolled_back_and_withdrawn_leaves_nothing_to_deploy(cluster):
    pillar = cluster.pillar
    cluster.machines["w1"].kubelet.fails = True
    cluster.declare(worker=MORE_PODS)
    assert "It was rolled back." in cluster.run("deploy").text
    cluster.pillar = pillar
    cluster.declare()
    trace = cluster.run("deploy")
    refreshes = [result for step, result in zip(trace.steps, trace.results, strict=True) if isinstance(step, RefreshBackupKeys)]
    assert (trace.errors, {result.message for result in refreshes}) == ([], {"Up to date."})
