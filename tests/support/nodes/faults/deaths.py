"""
Faults in the middle of a run: somebody dies, or the network does, at a moment that is named.

The moments are the steps of a change (``PromotionStage``) and the functions that a rehearsal calls. Each function is what an
operator lives through, up to the correct run afterwards, whose Outcome it returns.
"""

import contextlib
import time

from tests.support import ROOT, TIMEOUT_S

from .inject import AT, HAPPENED, here, ready
from .judge import etcdctl

HOOKED = tuple(
    f"machine/{name}"
    for name in ("clients/progress", "rehearsal/sandbox", "rehearsal/exercises", "etcd/snapshot", "etcd/members")
)
REHEARSAL = (  # what a rehearsal calls, in its order
    "sandbox.build", "snapshot.save", "sandbox.bound", "sandbox.restore", "sandbox.adapt", "sandbox.start",
    "sandbox.leave_out", "sandbox.inside", "exercises.apiserver", "exercises.controllers", "sandbox.leave",
)  # fmt: skip
# Appended to copies of modules on the lab's master, never a part of the formula: what happens at a named moment.
HOOK = """

import functools as _functools
import os as _os
import signal as _signal
import types as _types


def _moment(name):
    try:
        with open("/var/tmp/fault-at", encoding="ascii") as handle:
            how, wanted = handle.read().split()
        if wanted != name:
            return
        _os.rename("/var/tmp/fault-at", "/var/tmp/fault-happened")
    except (OSError, ValueError):
        return
    if how != "die":
        return
    minions = []
    for pid in filter(str.isdigit, _os.listdir("/proc")):
        try:
            with open(f"/proc/{pid}/cmdline", "rb") as handle:
                if b"salt-minion" in handle.read():
                    minions.append(int(pid))
        except OSError:
            pass
    for pid in [*(pid for pid in minions if pid != _os.getpid()), _os.getpid()]:
        try:
            _os.kill(pid, _signal.SIGKILL)
        except OSError:
            pass


def _hooked(module, name, function):
    @_functools.wraps(function)
    def call(*args, **kwargs):
        _moment(f"{module}.{name}" if name != "tell" else args[2])
        return function(*args, **kwargs)

    return call


for _hook, _function in list(globals().items()):
    if isinstance(_function, _types.FunctionType) and _function.__module__ == __name__ and not _hook.startswith("_"):
        globals()[_hook] = _hooked(__name__.rpartition(".")[2], _hook, _function)
"""


@contextlib.contextmanager
def hooked(world):
    """The node has modules that look for a named moment, until the end of all tests of this kind."""
    if not hasattr(world.lasting, "hooks"):
        world.lasting.hooks = world.lasting.enter_context(hooks(world))
    try:
        yield
    finally:
        for path in (AT, HAPPENED):
            (world.node.root / path).unlink(missing_ok=True)


@contextlib.contextmanager
def hooks(world):
    place = world.lab.master.root / "srv/salt/_utils/k8s_core"
    for name in HOOKED:
        (place / name).parent.mkdir(parents=True, exist_ok=True)
        (place / f"{name}.py").write_text((ROOT / f"_utils/k8s_core/{name}.py").read_text() + HOOK)
    try:
        sync(world)
        yield True
    finally:
        for name in HOOKED:
            (place / f"{name}.py").unlink()
        minions_answer(world, [world.node])
        sync(world)


def sync(world):
    # The file server keeps its list of files for a moment.
    world.lab.master.exec(["sh", "-c", "rm -rf /var/cache/salt/master/file_lists"])
    world.cluster.salt("saltutil.sync_utils", target=world.node.name)


def moment(world, how, name):
    """At the moment ``name`` the node's minion shall ``die``, or only ``mark`` that it came there."""
    (world.node.root / HAPPENED).unlink(missing_ok=True)
    world.node.write(AT, f"{how} {name}\n")


def reached(world):
    world.cluster.wait_for("the moment", (world.node.root / HAPPENED).exists)


def minions_answer(world, nodes):
    """Wait until the minions answer; first until each is connected, as Salt is slow to notice one that is not."""
    names, connected = [node.name for node in nodes], ["ss", "-Htn", "state", "established", "dport = :4505"]

    def answered():
        if not all(node.exec(connected).stdout.strip() for node in nodes):
            return False
        said = world.lab.salt("--out=txt", "-t", "3", "-L", ",".join(names), "test.ping", check=False).stdout
        return all(f"{name}: True" in said for name in names)

    world.cluster.wait_for("the minions", answered)


def all_serve(world):
    """Wait until every component of every node is well, and see that nothing is lost."""
    world.judge.all_serve(patience_s=120)
    world.judge.nothing_is_lost()


def leftovers(node):
    """Return what a preflight or a rehearsal left on a node."""
    script = """
        ls -d /run/kubernetes-rehearsal /run/kubernetes-controller-draft-* 2>/dev/null
        ls /run/systemd/system | grep rehearsal; ip netns list | grep rehearsal
        systemctl list-units --all --plain --no-legend 'kubernetes-rehearsal*'; grep rehearsal /proc/mounts; true
    """
    return node.exec(["bash", "-c", script]).stdout.split("\n")[:-1]


# -- the minion --------------------------------------------------------------------------------------------------------


def kill_minion(world, name, sls):
    """Apply an SLS until its minion is killed at a moment, and wait for the next minion. Returns ``leftovers`` of that moment."""
    moment(world, "die", name)
    world.lab.salt("--async", world.node.name, "state.apply", sls)
    reached(world)
    left = leftovers(world.node)
    minions_answer(world, [world.node])
    return left


def killed_at(*names):
    """The minion is killed at each of these moments of one change; what it left serves, and a whole run brings it to its end."""

    def run(world):
        for name in names:
            left = kill_minion(world, name, "kubernetes_controller")
            assert name not in REHEARSAL or "/run/kubernetes-rehearsal" in left
            all_serve(world)
        outcome = here(world)
        assert leftovers(world.node) == []
        return outcome

    return run


def killed_going_back(world):
    """The minion is killed when it is about to put the good scheduler back. The next run does, and the third tries no more."""
    name, sls = world.node.name, "kubernetes_controller.scheduler"
    kill_minion(world, "go_back", sls)
    rollback = here(world, sls)
    before = world.cluster.processes()
    refusal = here(world, sls)
    assert not refusal.ok and "failed before and is not tried again" in refusal.said, refusal.said
    assert f"salt {name} k8s_component.retry kube-scheduler" in refusal.said
    assert not world.cluster.renewed(before)
    assert len(world.cluster.salt("k8s_component.retry", "kube-scheduler", target=name)[name]) == 1
    return rollback


# -- the node ----------------------------------------------------------------------------------------------------------


def cut_off_with_the_turn(world):
    """The node loses its cable while it holds the lock; others get the lock, and when it is back the next run ends it."""
    moment(world, "mark", "promote")
    world.lab.salt("--async", world.node.name, "state.apply", "kubernetes_controller")
    reached(world)
    world.node.disconnect()
    try:
        lock = ["lock", "--ttl=5", "/kubernetes_controller/turn", "true"]
        done = etcdctl(world.others[0], *lock, check=False, timeout=TIMEOUT_S)
        assert done.returncode == 0, done.stderr
        ready(world, world.others)  # once they miss the member of etcd
        time.sleep(10)
    finally:
        world.node.connect()
    minions_answer(world, [world.node])
    world.cluster.wait_for("the end of the run that was cut off", lambda: not busy(world))
    all_serve(world)
    return here(world)


def busy(world):
    """Tell whether a state run is under way on the node."""
    return bool(world.cluster.salt("saltutil.is_running", "state.*", target=world.node.name)[world.node.name])
