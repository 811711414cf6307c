"""Schedules backups, renewals and drills as the manual says, but with a minute for a day."""

import contextlib
import json
import re
from types import SimpleNamespace

from kclab import packages, tasks

from k8s_core.model.controllers.tasks import OF_MASTER
from tests.support.nodes import new_master, s3
from tests.support.nodes.stored import runner

HOME = "/srv/kubernetes_controller"
IDENTITY, TOOL = tasks.IDENTITY, tasks.TOOL
SCHEDULED, SCHEDULER_PORT = "var/backups/kubernetes_controller/scheduled", 10259
OLD, NEW = (f"offsite:{s3.BUCKET}/{name}" for name in ("old", "new"))


@contextlib.contextmanager
def scheduled_site(cluster):
    """Give a cluster a backup every minute. ``deploy`` rolls out other settings of backups."""
    master = cluster.lab.master
    packages.offer(cluster.lab, ["age", "rclone"])
    new_master.run(master, "apt-get -qq update && apt-get -qqy --no-install-recommends install rclone")
    recipient = master.exec(["age-keygen", "-y", IDENTITY]).stdout.strip()
    with s3.serving(cluster.lab) as remote:

        def deploy(**settings):
            backups = {"schedule": "minutely", "recipients": [recipient], "keep": 2, "destination": OLD}
            cluster.pillar({"backups": {**backups, "remotes": {"offsite": remote}, **settings}})
            return runner(cluster, "k8s_rollout.deploy")

        try:
            deploy()
            yield SimpleNamespace(cluster=cluster, master=master, deploy=deploy)
        finally:
            tasks.install(master)
            for node in cluster.nodes:
                node.exec(["systemctl", "stop", "kubernetes-backup.timer", "kubernetes-backup.service"], check=False)


def status(cluster):
    process = cluster.lab.salt_run("k8s_rollout.status", "timeout_s=60", "--out=json", check=False)
    print(process.stderr[-2500:])
    return json.loads(process.stdout)


def last_success(master, task):
    path = master.root / f"var/log/kubernetes_controller/task-{task}.json"
    return json.loads(path.read_text()).get("succeeded", 0) if path.exists() else 0


def assert_tasks_start(site, code_blocks):
    cluster, master, node = site.cluster, site.master, site.cluster.nodes[-1]
    master.exec(["systemctl", "disable", "--now", "kubernetes-renewal.timer"])
    (problem,) = [problem for problem in status(cluster)["problems"] if problem["cause"] == "TimerMissing"]
    new_master.run(master, problem["next"])
    assert master.exec(["systemctl", "is-active", "kubernetes-renewal.timer"]).stdout.strip() == "active"
    serial = cluster.serial(node, SCHEDULER_PORT)
    (master.root / HOME[1:] / "pki/hosts" / node.name / "kubernetes_controller_pki/scheduler-server.crt").unlink()
    (recipe,) = [text for words, text in code_blocks("docs/schedule.md") if words.partition(" ")[2] == "schedule: master"]
    new_master.run(master, re.sub(r"\d\d:\d\d", "minutely", recipe).rstrip() + " --tasks-only")  # the lab configures Salt itself
    cluster.wait_for("the master's tasks", lambda: all(last_success(master, task) for task in OF_MASTER))
    assert cluster.serial(node, SCHEDULER_PORT) != serial

    master.exec([*TOOL, *tasks.distant_schedules()])  # or they would keep the machine busy
    activating = ["systemctl", "list-units", "--no-legend", "--state=activating", "kubernetes-*.service"]
    cluster.wait_for("the end of the tasks", lambda: not master.exec(activating).stdout.strip())
    record, names = status(cluster), (*OF_MASTER, "backup", "upload")
    overview = record["status"]
    assert record["problems"] == []
    assert [*master.root.glob(f"{HOME[1:]}/backups/kubernetes-*.tar.age")]
    assert {name: bool(task["succeeded"]) for name, task in overview["tasks"].items()} == dict.fromkeys(names, True)
    assert (overview["notes"], overview["destination"]["path"].startswith(OLD)) == ([], True)
    metrics = cluster.salt("k8s_health.metrics", target=node.name)[node.name]
    assert {*re.findall(r'task_success_timestamp_seconds\{task="([\w-]+)"\} [1-9]', metrics)} == {*names}
