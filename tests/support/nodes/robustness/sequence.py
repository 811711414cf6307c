"""A random sequence of commands and faults, and how it is run."""

import random
import shlex
import time
from dataclasses import dataclass

from tests.support.nodes.variants import NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, merge
from tests.support.prepare import PREVIOUS_RELEASE

from . import commands, faults, workers
from .world import HOMES

CONTROLLERS, MASTER = ("controller-1", "controller-2", "controller-3"), "salt-master"
BUSY = "busy"  # stands for the machine that the command works on when the fault begins
# For each command: its weight, and about how many seconds it takes, so that a fault can fall anywhere in it.
COMMANDS = {
    "plan": (3, 6),
    "backup": (8, 12),
    "change": (14, 30),
    "change_workers": (10, 45),
    "reboot_worker": (5, 50),
    "apply": (4, 35),
    "renew": (1, 60),
    "rotate": (2, 120),
    "rotate_encryption": (2, 90),
    "drill": (2, 30),
    "restore": (3, 50),
    "defragment": (3, 15),
    "reboot": (2, 40),
    "replace": (2, 60),
    "upgrade": (1, 120),
}
MACHINES = [(BUSY,)] * 4 + [(name,) for name in (*CONTROLLERS, *workers.NAMES)] + [(MASTER,)] * 2
FAULTS = {
    "power_cut": (5, [*MACHINES, CONTROLLERS[:2], CONTROLLERS, (*CONTROLLERS, MASTER)]),
    "unplugged": (2, MACHINES),
    "partition": (3, MACHINES[:-1]),
    "frozen": (4, MACHINES),
    "killed_salt": (4, MACHINES),
    "full_disk": (4, MACHINES),
    "ctrl_c": (3, [()]),
    "killed_command": (2, [()]),
}
FAULT_RATE, UNFINISHED_RATE = 0.85, 0.25
DURATIONS_S = (1, 3, 8, 20, 35)  # the restart lock expires after 15 s


@dataclass(frozen=True)
class Fault:
    name: str
    machines: tuple[str, ...]
    after_s: float
    duration_s: int
    phase: str = ""  # if given, it waits until a controller begins this phase, and so holds the restart lock

    def __str__(self):
        scope = f" of {', '.join(self.machines)} for {self.duration_s} s" if self.machines else ""
        return f"{self.name}{scope}, after {self.after_s} s" + f" at the next {self.phase}" * bool(self.phase)


@dataclass(frozen=True)
class Entry:
    command: str
    arguments: tuple
    rehearsed: bool
    fault: Fault | None
    stays_unfinished: bool  # if the fault ends it, the operator turns to the next command

    def __str__(self):
        words = " ".join(map(str, (self.command, *self.arguments))) + " (rehearsed)" * self.rehearsed
        return f"{words}; {self.fault}" + "; not repeated" * self.stays_unfinished if self.fault else words


def _choose(rng, table):
    return rng.choices(list(table), [weight for weight, _ in table.values()])[0]


def _arguments(rng, command, number):
    if command in ("change", "apply"):
        return rng.choice(list(HOMES)), 100 + number
    if command == "change_workers":
        return (120 + number,)
    if command == "reboot_worker":
        return (rng.choice(workers.NAMES),)
    if command == "rotate":
        return (rng.choice(["etcd", "kubernetes", "service-account"]),)
    if command == "rotate_encryption":
        return (f"key-{number}",)
    return (rng.choice(CONTROLLERS),) if command in ("reboot", "replace") else ()


def _fault(rng, command):
    name = _choose(rng, FAULTS)
    machines, seconds = rng.choice(FAULTS[name][1]), COMMANDS[command][1]
    phase = "promote" if machines == (BUSY,) and command in ("change", "replace", "upgrade") and rng.random() < 0.6 else ""
    after_s = round(rng.uniform(1, seconds / 2 if phase else seconds), 1)
    return Fault(name, machines, after_s, rng.choice(DURATIONS_S) if machines else 0, phase)


def generate(seed, operations):
    """Return entries with at least this many commands and faults. A longer sequence of a seed begins with the shorter one."""
    rng, entries = random.Random(seed), []
    while sum(2 if entry.fault else 1 for entry in entries) < operations:
        command = _choose(rng, COMMANDS)
        if command == "upgrade" and any(entry.command == command for entry in entries):
            continue
        fault = _fault(rng, command) if rng.random() < FAULT_RATE else None
        arguments = _arguments(rng, command, len(entries))
        entries.append(Entry(command, arguments, rng.random() < 0.2, fault, rng.random() < UNFINISHED_RATE))
    return entries


def _inject(world, fault, process):
    """If the command ends before the fault is due, the fault comes then."""
    for _ in process.follow(fault.after_s):
        pass
    if fault.phase:
        next((step for step in process.follow() if step.name == fault.phase), None)
    busy = next((step.node for step in reversed(process.steps) if step.node not in (None, MASTER)), CONTROLLERS[0])
    nodes = [world.lab.node(busy if name == BUSY else name) for name in fault.machines]
    moment = (process.steps[-1] if process.steps else "its start") if process.running else "its end"
    world.log(f"    {fault.name} {[node.name for node in nodes]} at: {moment}")
    world.counts["faults"] += 1
    world.counts["faults in a running command"] += process.running
    with getattr(faults, fault.name)(world, nodes, process):
        time.sleep(fault.duration_s)


def _execute(world, entry, is_settled):
    """Return whether the cluster is left without a problem."""
    world.declare("rollout:rehearsal:enabled", entry.rehearsed)
    # A restore brings back old endpoints. Without the API or a worker, kube-proxy cannot follow the pods.
    is_harmless = not entry.fault or entry.fault.name == "killed_salt" or {*entry.fault.machines} <= {MASTER}
    world.load.is_excused = not (is_settled and is_harmless) or entry.command == "restore"
    world.load.absent = {*entry.arguments} if entry.command == "reboot_worker" else set()
    command = getattr(commands, entry.command)(world, *entry.arguments)
    world.log(f"    $ {shlex.join(command.words)}")
    world.counts["commands"] += 1
    process = world.start(command.words)
    if entry.fault:
        _inject(world, entry.fault, process)
    world.ended(process)
    if entry.fault:
        world.wait_for_minions()
    if not process.succeeded:
        assert entry.fault or not is_settled, f"The command fails without a fault: {process.output_path}"
        if entry.fault and entry.stays_unfinished and command.may_stay_unfinished:
            return False
        process = world.finish(command.words)
    command.record(process)
    if entry.fault or not is_settled:
        world.recover()
    command.verify()
    world.check()
    return True


def upgrades(entries):
    return any(entry.command == "upgrade" for _, entry in entries)


def run(world, entries):
    """``entries`` are pairs of a number and an entry."""
    world.pillar = merge(
        NO_SHUTDOWN_DELAY, SHORT_REHEARSAL, workers.PILLAR, {"release": PREVIOUS_RELEASE} if upgrades(entries) else {}
    )
    world.declare("rollout:rehearsal:enabled", False)
    world.finish(commands.deploy(world).words)
    world.start_clients()
    is_settled = True
    for number, entry in entries:
        world.log(f"{number}: {entry}")
        is_settled = _execute(world, entry, is_settled)
        if number % 10 == 0:  # each check reads the whole history
            world.check_history()
    world.recover()
    world.check()
    world.check_history()
