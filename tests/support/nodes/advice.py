"""Ask ``k8s_rollout.status`` what is wrong, and do what it and the runbook say."""

import json
import re
import time

from tests.support import COMMAND_TIMEOUT_S, ROOT
from tests.support.nodes import new_master

SECTIONS = {
    f"docs/{page.name}#" + re.sub("[,()]", "", title.lower()).replace(" ", "-"): text
    for page in ROOT.glob("docs/runbook-*.md")
    for title, _, text in (section.partition("\n") for section in re.split(r"^## ", page.read_text(), flags=re.M)[1:])
}
ETCDCTL = re.search(r"```bash etcdctl\n(.*?)etcdctl member list", (ROOT / "docs/runbook-by-hand.md").read_text(), re.S)[1]


def run(cluster, command, *arguments):
    started = time.monotonic()
    process = cluster.lab.salt_run(f"k8s_rollout.{command}", *arguments, check=False, timeout=COMMAND_TIMEOUT_S)
    print(f"$ {command} {arguments}: {process.returncode} after {time.monotonic() - started:.1f} s")
    print(process.stdout, process.stderr)
    return process


def status(cluster, timeout_s=120):
    """The lab's nodes share two cores, so they get more time than the default."""
    process = run(cluster, "status", f"timeout_s={timeout_s}", "--out=json")
    record = json.loads(process.stdout)
    assert process.returncode == int(bool(record["problems"]))
    return record


def problem(cluster, cause):
    """Wait until the status has this problem and no other, and return it."""

    def only():
        problems = status(cluster)["problems"]
        return {entry["cause"] for entry in problems} == {cause} and problems[0]

    return cluster.wait_for(cause, only)


def documented(entry):
    """Return the command of the runbook's section to which a problem links."""
    return re.search(r"^```bash[^\n]*\n(.*?)\n```$", SECTIONS[entry["runbook"]], re.M | re.S)[1]


def follow(cluster, command):
    print(f"$ {command}\n{(output := new_master.run(cluster.lab.master, command))}")
    return output


def repair(cluster, entry):
    before = cluster.processes()
    preview = run(cluster, entry["next"].removeprefix("salt-run k8s_rollout."))
    assert preview.returncode
    assert "confirm=True" in preview.stdout
    assert [place for place in cluster.renewed(before) if place[1] == "kube-apiserver"] == []
    assert documented(entry) == f"{entry['next']} confirm=True"
    return follow(cluster, documented(entry))


def etcdctl(node, arguments):
    return new_master.run(node, f"{ETCDCTL}etcdctl {arguments}")


def await_health(cluster):
    cluster.wait_for("no problem", lambda: not status(cluster)["problems"])
    cluster.wait_for("endpoints and leaders", cluster.settled)
