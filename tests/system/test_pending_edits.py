"""Only a deploy changes what a cluster runs. Each test edits the pillar, and then runs something else than its deploy."""

import concurrent.futures
import json
import re

import pytest
import yaml

from tests.support.authority import Authority
from tests.support.nodes.advice import etcdctl, follow, run, status
from tests.support.nodes.variants import UNREHEARSED, variant

SCHEDULER, SCHEDULER_PORT = "kube-scheduler", 10259
WITHOUT_THIRD = {"controllers": {"controller-3": None}}
BINDING = {
    "apiVersion": "rbac.authorization.k8s.io/v1",
    "kind": "ClusterRoleBinding",
    "metadata": {"name": "unreviewed"},
    "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
    "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "interns"}],
}


@pytest.fixture
def cluster(disposable_shared):
    yield disposable_shared
    disposable_shared.pillar(None)


def verbosity(level):
    return {"scheduler": {"settings": {"v": level}}}


def verbosities(cluster):
    """Return the flag ``v`` of the running schedulers."""
    command = f"tr '\\0' '\\n' </proc/$(systemctl show --value -p MainPID {SCHEDULER})/cmdline | sed -n 's/^--v=//p'"
    return [node.exec(["sh", "-c", command]).stdout.strip() for node in cluster.nodes]


def has_binding(cluster):
    return bool(cluster.kubectl("get", "clusterrolebinding", "unreviewed", "--ignore-not-found").stdout)


def assert_timer_renews_and_does_no_more(cluster):
    """Make one certificate of the last controller due, and run the command of the timer."""
    node, hosts = cluster.nodes[-1], cluster.lab.master.root / "srv/kubernetes_controller/pki/hosts"
    processes, flags, serial = cluster.processes(), verbosities(cluster), cluster.serial(node, SCHEDULER_PORT)
    (hosts / node.name / "kubernetes_controller_pki/scheduler-server.crt").unlink()
    assert run(cluster, "scheduled", "renewal").returncode == 0
    assert cluster.serial(node, SCHEDULER_PORT) != serial
    assert (cluster.renewed(processes), verbosities(cluster)) == ({(node.name, SCHEDULER)}, flags)
    assert etcdctl(node, "member list").count("started") == len(cluster.nodes)
    assert not has_binding(cluster)


def printed_deploy(cluster):
    plan = run(cluster, "plan")
    assert plan.returncode == 2
    return re.search(r"To roll out: (.*plan=\w+.*)", plan.stdout)[1]


def test_renewal_keeps_a_controller_that_the_pillar_lacks(cluster):
    cluster.pillar({**WITHOUT_THIRD, **verbosity(3), "objects": {"unreviewed": BINDING}})
    assert_timer_renews_and_does_no_more(cluster)
    cluster.wait_for("leaders and endpoints", cluster.settled)
    record = status(cluster)
    assert record["problems"] == []
    assert sorted(record["status"]["pending"]) == ["controllers:controller-3", "objects:unreviewed", "scheduler:settings:v"]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("overlay", "kubernetes_controller: {release: latest}"),
        ("overlay", "kubernetes_controller: [unclosed"),
        ("top", "base: {{ undefined.name }}"),
    ],
    ids=["invalid", "syntax error", "broken top file"],
)
def test_broken_pillar_does_not_prevent_a_renewal(cluster, name, text):
    path = cluster.lab.master.root / f"srv/pillar/{name}.sls"
    intact = path.read_text()
    path.write_text(text)
    try:
        assert_timer_renews_and_does_no_more(cluster)
        cluster.wait_for("leaders and endpoints", cluster.settled)
        record = status(cluster)
        assert (record["problems"], bool(record["status"]["pending"])) == ([], True)
        assert run(cluster, "backup").returncode == 0
        assert run(cluster, "deploy").returncode == 1
    finally:
        path.write_text(intact)


def test_binding_waits_for_a_deploy_in_manual_mode(cluster):
    manual = {"rollout": {"mode": "manual"}}
    cluster.pillar(manual)
    assert run(cluster, "deploy").returncode == 0
    cluster.pillar({**manual, "objects": {"unreviewed": BINDING}})
    assert_timer_renews_and_does_no_more(cluster)
    cluster.apply()
    assert not has_binding(cluster)
    assert run(cluster, "deploy").returncode == 0
    assert has_binding(cluster)
    cluster.pillar(None)
    assert run(cluster, "deploy").returncode == 0
    cluster.kubectl("delete", "clusterrolebinding", "unreviewed", "--ignore-not-found")


def test_renewal_installs_a_certificate_that_the_pillars_source_has_renewed(cluster):
    def declare(certificate, **edits):
        files = {"own.crt": {"pillar": "vault:crt"}, "own.key": {"pillar": "vault:key"}}
        settings = {"tls-sni-cert-key": "{live}/own.crt,{live}/own.key"}
        declared = {"scheduler": {"files": files, "settings": {**settings, **edits}}, **UNREHEARSED}
        cluster.lab.pillar(yaml.safe_dump({"kubernetes_controller": declared, "vault": vars(certificate)}))

    vault = Authority("vault")
    old, new = (vault.issue("own", ["serverAuth"], ["own.test"], days=(-1, days)) for days in (40, 90))
    declare(old)
    assert run(cluster, "deploy").returncode == 0
    declare(new, v=8)
    assert run(cluster, "scheduled", "renewal").returncode == 0
    assert {node.exec(["cat", f"{cluster.homes[SCHEDULER]}/live/own.crt"]).stdout for node in cluster.nodes} == {new.crt}
    assert "8" not in verbosities(cluster)
    cluster.wait_for("leaders and endpoints", cluster.settled)
    assert status(cluster)["status"]["pending"] == ["scheduler:settings:v"]


def test_deploy_refuses_what_was_merged_after_its_plan(cluster):
    cluster = variant(cluster, UNREHEARSED)
    cluster.pillar(verbosity(3))
    command, processes = printed_deploy(cluster), cluster.processes()
    for merged, named in ((WITHOUT_THIRD, "controller-3"), ({"objects": {"unreviewed": BINDING}}, "objects:unreviewed")):
        cluster.pillar({**verbosity(3), **merged})
        refusal = run(cluster, "deploy", command.split()[-1])
        assert (refusal.returncode, "differ from the plan" in refusal.stdout, named in refusal.stdout) == (1, True, True)
    assert run(cluster, "deploy", "plan=").returncode == 1  # a variable that a pipeline has not set
    assert (cluster.renewed(processes), has_binding(cluster)) == (set(), False)

    cluster.pillar(verbosity(3))
    follow(cluster, command)
    assert verbosities(cluster) == ["3"] * 3
    assert command.split("=")[-1] in json.dumps(json.loads(run(cluster, "history", "--out=json").stdout))


def test_edit_during_a_deploy_is_not_part_of_it(cluster):
    cluster = variant(cluster, UNREHEARSED)
    cluster.pillar(verbosity(4))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        deploy = pool.submit(run, cluster, "deploy")
        cluster.wait_for("the first scheduler", lambda: "4" in verbosities(cluster))
        cluster.pillar({**verbosity(5), "objects": {"unreviewed": BINDING}})
        assert verbosities(cluster) != ["4"] * 3
    assert (deploy.result().returncode, verbosities(cluster), has_binding(cluster)) == (0, ["4"] * 3, False)
    assert sorted(status(cluster)["status"]["pending"]) == ["objects:unreviewed", "scheduler:settings:v"]


def test_renewal_keeps_what_state_apply_has_brought(cluster):
    cluster = variant(cluster, UNREHEARSED)
    cluster.pillar(verbosity(6))
    last = cluster.nodes[-1].name
    assert cluster.apply(target=last)[last].ok
    assert verbosities(cluster).count("6") == 1
    assert_timer_renews_and_does_no_more(cluster)

    assert all(states.ok for states in cluster.apply().values())
    assert status(cluster)["status"]["pending"] == []
    cluster.pillar(verbosity(7))
    assert_timer_renews_and_does_no_more(cluster)
    assert verbosities(cluster) == ["6"] * 3
