"""The lab's command line."""

import contextlib
import itertools
import json
import os
import signal
import sys
from pathlib import Path

from . import host, packages, worker
from .lab import Lab
from .shell import LabError, say

USAGE = """\
usage: lab [--name NAME] VERB …

  up [--nodes N] [--workers N] [--kubelets] [--disk ext4|xfs]
                      boot, roll out the cluster, and show its health (can be repeated); --kubelets: on controllers, too
  boot [--nodes N] [--workers N] [--kubelets] [--disk ext4|xfs]
                      the bare nodes and the salt-master only
  down                remove the lab without a trace
  reset [NODE …]      controllers bare again, fast, and the master forgets them; or these nodes only
  cut [NODE …]        cut the power of all machines, or of these; needs --disk. boot starts them again
  delay NODE … [--ms N] [--loss PERCENT]
                      delay and lose the packets of these machines, each way, until Ctrl-C
  save, load          keep a copy of all machines, and boot from that copy
  status [--json]     what there is and what runs
  pillar FILE         lay a YAML file over the lab's pillar (- takes it away)
  packages NAME …     let nodes and master install these packages of Debian, from the lab's mirror
  salt …              salt on the salt-master, for instance: lab salt '*' test.ping
  salt-run …          salt-run on the salt-master
  exec NODE …         a command in controller-1, …, or salt-master
  kubectl …           kubectl as the operator, on this machine's files
  logs NODE [UNIT]    a node's journal, of a dead node too
"""
MAX_DELAY_MS = 10_000


def main(argv):
    """Run one verb and return the exit status of what it ran."""
    try:
        name, verb, words = _parse(argv)
        if verb in ("help", "-h", "--help"):
            print(USAGE, end="")
            return 0
        host.check()
        return VERBS[verb](Lab(name), words) or 0
    except LabError as exc:
        print(f"lab: {exc}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("lab: interrupted. Run the same command again to continue, or `lab down` to remove the lab.", file=sys.stderr)
        return 130


def _parse(argv):
    """Split the command line; what follows a verb that runs something else is left alone, but for a first --name."""
    name, words = None, list(argv)
    verb = None
    while words and (verb is None or words[0] == "--name" or words[0].startswith("--name=")):
        word = words.pop(0)
        if word == "--name":
            if not words:
                raise LabError("--name needs the name of a lab.")
            name = words.pop(0)
        elif word.startswith("--name="):
            name = word.partition("=")[2]
        else:
            verb = word
    if verb is None:
        verb = "help"
    if verb not in VERBS and verb not in ("help", "-h", "--help"):
        raise LabError(f"there is no verb {verb!r}; `lab help` lists them.")
    return name if name is not None else "lab", verb, words


def _options(verb, words, **known):
    """Return the values of the options in ``words``; a type in ``known`` makes a value, None a switch."""
    found, rest = {}, list(words)
    while rest:
        word, equals, value = rest.pop(0).partition("=")
        option = word.removeprefix("--")
        if not word.startswith("--") or option not in known:
            raise LabError(f"`lab {verb}` knows no {word!r}; `lab help` shows what it takes.")
        if known[option] is None:
            found[option] = True
            continue
        value = value if equals else (rest.pop(0) if rest else "")
        try:
            found[option] = known[option](value)
        except ValueError:
            raise LabError(f"--{option} needs a number, not {value!r}.") from None
    return found


def _up(lab, words):
    from .rollout import deploy, farewell

    options = _options("up", words, nodes=int, workers=int, name=str, disk=str, kubelets=None)
    lab.boot_with_mirror(options.get("nodes"), options.get("workers"), options.get("disk"), options.get("kubelets"))
    if lab.workers or lab.record.get("kubelets"):
        worker.declare(lab)
    return deploy(lab) or farewell(lab)


def _boot(lab, words):
    options = _options("boot", words, nodes=int, workers=int, disk=str, kubelets=None)
    lab.boot_with_mirror(options.get("nodes"), options.get("workers"), options.get("disk"), options.get("kubelets"))


def _down(lab, words):
    _options("down", words)
    lab.down()
    say(f"lab {lab.name} is gone")


def _reset(lab, words):
    _options("reset", [word for word in words if word.startswith("-")])
    lab.reset(words)


def _cut(lab, words):
    _options("cut", [word for word in words if word.startswith("-")])
    lab.cut_power(words)


def _delay(lab: Lab, words: list[str]) -> None:
    names = [*itertools.takewhile(lambda word: not word.startswith("-"), words)]
    options = _options("delay", words[len(names) :], ms=float, loss=float)
    milliseconds, loss = options.get("ms", 0), options.get("loss", 0)
    if not (names and options and 0 <= milliseconds <= MAX_DELAY_MS and 0 <= loss <= 100):
        raise LabError(
            f"`lab delay` takes machines, and --ms from 0 to {MAX_DELAY_MS} or --loss from 0 to 100,"
            " for instance: lab delay controller-3 --ms 40 --loss 2"
        )
    nodes, endings = [*map(lab.node, dict.fromkeys(names))], {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}
    if off := [node.name for node in nodes if not node.pid]:
        raise LabError(f"{', '.join(off)} does not run; `lab --name {lab.name} boot` starts it.")
    signal.pthread_sigmask(signal.SIG_BLOCK, endings)  # or one of them could leave a cable unplugged
    with contextlib.ExitStack() as delays:
        for node in nodes:
            delays.enter_context(node.delayed(milliseconds, loss))
        say(f"{', '.join(names)}: {milliseconds:g} ms and {loss:g}% loss each way, until Ctrl-C")
        signal.sigwait(endings)


def _save(lab, words):
    _options("save", words)
    lab.save()


def _load(lab, words):
    _options("load", words)
    lab.load()


def _status(lab, words):
    status = lab.status()
    if _options("status", words, json=None):
        print(json.dumps(status, indent=2))
        return 0
    if not status["nodes"]:
        print(f"There is no lab {lab.name}; `lab --name {lab.name} up` makes it.")
        return 0
    for name, address in {**status["nodes"], **status["workers"], lab.master.name: status["master"]}.items():
        print(f"{name:14} {address:14} {'running' if name in status['running'] else 'off'}")
    print(f"network namespace {lab.netns}, files in {lab.directory}")
    return 0


def _pillar(lab, words):
    if len(words) != 1:
        raise LabError("`lab pillar` takes one file, or - to take the overlay away.")
    if words[0] == "-":
        lab.pillar(None)
        return
    try:
        text = Path(words[0]).read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as exc:
        raise LabError(f"{words[0]} cannot be read: {exc}.") from exc
    lab.pillar(text, words[0])


def _packages(lab, words):
    packages.offer(lab, words)


def _salt(lab, words):
    return lab.master.attach(["salt", *words])


def _salt_run(lab, words):
    return lab.master.attach(["salt-run", *words])


def _exec(lab, words):
    if len(words) < 2:
        raise LabError("`lab exec` takes a node and a command, for instance: lab exec controller-1 systemctl status")
    return lab.node(words[0]).attach(words[1:])


def _kubectl(lab, words):
    command = lab.kubectl_command(*words)
    sys.stdout.flush()
    os.execvp(command[0], command)


def _logs(lab, words):
    if len(words) not in (1, 2):
        raise LabError("`lab logs` takes a node and, if you like, one of its units.")
    command = lab.node(words[0]).journal(*(["--unit", words[1]] if len(words) == 2 else []))
    os.execvp(command[0], command)


VERBS = {
    "up": _up, "boot": _boot, "down": _down, "reset": _reset, "status": _status, "pillar": _pillar, "packages": _packages,
    "salt": _salt, "salt-run": _salt_run, "exec": _exec, "kubectl": _kubectl, "logs": _logs,
    "cut": _cut, "delay": _delay, "save": _save, "load": _load,
}  # fmt: skip
