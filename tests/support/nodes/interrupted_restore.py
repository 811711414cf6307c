"""Interrupts a restore at a chosen step, and reads how to continue it."""

import json
import shlex

from tests.support import COMMAND_TIMEOUT_S

UNIT, LOG = "interrupted-restore", "/root/interrupted-restore.log"


def note(node):
    path = node.root / "var/lib/kubernetes-etcd/restore.json"
    return json.loads(path.read_text()) if path.exists() else {}


def interrupt(cluster, words, node, **fields):
    """Start a confirmed restore, and return when the note of a node has these fields."""
    expected = {"name": words[-1].partition("=")[2], **fields}
    command = ["systemd-run", "--quiet", f"--unit={UNIT}", "--collect", f"--property=StandardOutput=truncate:{LOG}", "salt-run"]
    cluster.lab.master.exec([*command, *words])
    cluster.wait_for(f"the note {expected}", lambda: note(node).items() >= expected.items())


def output(cluster):
    """Wait for the end of the interrupted restore."""
    master = cluster.lab.master
    cluster.wait_for("its end", lambda: master.exec(["systemctl", "is-active", UNIT], check=False).stdout.strip() == "inactive")
    print(text := (master.root / LOG[1:]).read_text())
    return text


def attempt(cluster, *words):
    done = cluster.lab.salt_run(*words, check=False, timeout=COMMAND_TIMEOUT_S)
    print(f"$ salt-run {shlex.join(words)}\n{done.stdout}")
    return done


def next_command(cluster):
    done = cluster.lab.salt_run("k8s_rollout.status", "timeout_s=60", "--out=json", check=False)
    print(done.stderr)
    problem = json.loads(done.stdout)["problems"][0]
    assert (done.returncode, problem["cause"]) == (1, "OperationUnfinished")
    return shlex.split(problem["next"])[1:]
