"""Cuts the power at each step of a command, and runs the same command again."""

import shlex

from kclab import master

from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, merge
from tests.support.prepare import PREVIOUS_RELEASE

from . import commands

# Of a controller's change: in the rehearsal, while it holds the restart lock, and when it has reported success.
PHASES = ("rehearsal", "promote", "done")
COMMANDS = {
    "rollout": commands.deploy,
    "change": lambda world: commands.change(world, "kube-apiserver", 41),
    "backup": commands.backup,
    "restore": commands.restore,
    "upgrade": commands.upgrade,
    "rotation": lambda world: commands.rotate(world, "etcd"),
}


def cut_at_each_step(world, command, cuts_all, first=False):
    """
    Each run is cut at the first step that no earlier run was cut at, and the last one after its end.

    Without ``cuts_all``, the cut hits the controller that the step works on, or else the master.
    """
    lab, visited = world.lab, set()
    serving = set() if first else None
    while True:
        process, step = world.start(command.words), None
        for candidate in process.follow():
            name = (candidate.component, candidate.name)
            if name not in visited and (not candidate.component or candidate.name in PHASES):
                visited.add(name)
                step = candidate
                break
        if first:
            serving |= {(step.node, step.component) for step in process.steps if step.name == "done"}
        nodes = lab.machines if cuts_all else [lab.node(step and step.node or lab.master.name)]
        if not step:
            world.ended(process)
            assert process.succeeded, f"The same command does not finish: {process.output_path}"
        world.log(f"  cut {'all' if cuts_all else nodes[0].name} at: {step or 'the end'}")
        world.cut_power(nodes, process)
        lab.power_on()
        if not (step and command.stops_api):
            world.wait_until_serving(sorted(serving) if first and step else None)
        if step:
            world.ended(process)
        world.wait_for_minions()
        if process.succeeded:
            command.record(process)
            command.verify()
            return


def run(world, names, cuts_all):
    world.pillar = merge(NO_SHUTDOWN_DELAY, SHORT_REHEARSAL)
    world.declare("release", PREVIOUS_RELEASE if "upgrade" in names else master.RELEASE)
    if "rollout" not in names:
        world.finish(commands.deploy(world).words)
    for name in filter(names.__contains__, COMMANDS):
        if name != "rollout" and not world.clients:
            world.start_clients()
        command = COMMANDS[name](world)
        world.log(f"{name}: {shlex.join(command.words)}")
        cut_at_each_step(world, command, cuts_all, first=name == "rollout")
        world.wait_for("a status without problems", lambda: not world.problems(), 90)
        if world.clients:
            world.check()
            world.check_history()
