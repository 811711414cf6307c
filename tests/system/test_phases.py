"""Every phase can be applied alone, to a minion that has never heard of the formula too."""

import concurrent.futures

import pytest

PHASES = [
    "binaries", "preflight", "prepare", "rehearsal", "etcd", "apiserver", "objects", "links", "controller_manager", "scheduler",
    "encryption", "health",
]  # fmt: skip


def test_a_phase_alone_changes_nothing_where_all_is_as_declared(cluster):
    def apply(name, phases):
        for phase in phases:
            answer = cluster.apply(sls=f"kubernetes_controller.{phase}", target=name)[name]
            assert (answer.ok, answer.changes) == (True, {}), (phase, answer.failures)

    before, names = cluster.processes(), [node.name for node in cluster.nodes]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(apply, names, [PHASES[number :: len(names)] for number in range(len(names))]))
    assert not cluster.renewed(before)


# -- a minion that has never been synced ------------------------------------------------------------------------------


@pytest.fixture
def unsynced(cluster):
    """A controller whose minion has none of the formula's modules."""
    node = cluster.nodes[-1]
    node.exec(["systemctl", "stop", "salt-minion"])
    node.exec(["sh", "-c", "rm -rf /var/cache/salt/minion/extmods /var/cache/salt/minion/files/base/_[a-z]*"])
    node.exec(["systemctl", "start", "salt-minion"])
    cluster.lab.boot()  # which waits until all minions answer
    assert not cluster.salt("sys.list_functions", "k8s_config", target=node.name)[node.name]
    yield node
    cluster.salt("saltutil.sync_all", target=node.name)


def test_a_failure_on_a_minion_without_the_modules_is_a_failure(cluster, unsynced):
    """tests/salted has the test run, and the run that succeeds."""
    before = cluster.processes()
    cluster.pillar({"scheduler": {"settings": {"bind-adress": "10.8.0.103"}}})
    try:
        done = cluster.lab.salt(unsynced.name, "state.apply", "kubernetes_controller.scheduler", "--timeout=60", check=False)
    finally:
        cluster.pillar(None)
    assert done.returncode != 0
    message = "scheduler:settings:bind-adress: kube-scheduler 1.37.2 has no such flag (nearest: bind-address)."
    assert message in " ".join(done.stdout.split())
    assert "Traceback" not in done.stdout + done.stderr
    assert not cluster.renewed(before)
