"""The pipeline of docs/change.md, run as printed: what was reviewed is what runs. The tests go on from each other."""

import json
import re
import shlex

import pytest
import yaml
from kclab import master, packages

from tests.support import COMMAND_TIMEOUT_S
from tests.support.nodes import new_master
from tests.support.nodes.variants import UNREHEARSED, merge

REVIEWS = "/etc/salt/master.d/reviews.conf"
FIRST = {"scheduler": {"settings": {"v": 1}}}
SECOND = {"scheduler": {"config": {"percentageOfNodesToScore": 50}}}
OBJECT = {"objects": {"greeting": {"source": "salt://greeting.yaml"}}}
# Turns a directory into the clone of a new repository, and makes another clone in which the team works.
REPOSITORY = """
git config --global user.name alice
git config --global user.email alice@example.com
git init --quiet --bare --initial-branch=main /srv/git/{name}
mkdir -p /srv/{name}
cd /srv/{name}
git init --quiet --initial-branch=main
git remote add origin /srv/git/{name}
git add --all
git commit --quiet --allow-empty --message=Begin
git push --quiet --set-upstream origin main
git clone --quiet /srv/git/{name} /root/{name}
"""


class Pipeline:
    """Runs the manual's jobs on the master, and plays the team that pushes and merges."""

    def __init__(self, cluster, blocks):
        self.cluster, self.master, self.blocks = cluster, cluster.lab.master, blocks

    def job(self, text, branch=""):
        """Run a job in a shell without options, as the job has to set them itself. Return its exit status and output."""
        words = ["env", f"BRANCH={branch}", "bash", "-c", f"cd /root\n{text}"]
        done = self.master.exec(words, check=False, timeout=COMMAND_TIMEOUT_S)
        print(f"$ {text}{done.stdout[-4000:]}{done.stderr[-2000:]}")
        return done.returncode, done.stdout + done.stderr

    def plan(self, branch):
        return self.job(self.blocks["bash pipeline: plan"], branch)

    def deploy(self):
        return self.job(self.blocks["bash pipeline: deploy"])

    def push(self, branch, text, repository="pillar", file="overlay.sls"):
        """Push a new branch of main, in which one file has this text."""
        commands = f"""
            cd /root/{repository}
            git switch --quiet --create {branch} main
            printf %s {shlex.quote(text)} >{file}
            git add --all
            git commit --quiet --message={branch}
            git push --quiet origin {branch}
        """
        new_master.run(self.master, commands)

    def merge(self, branch, repository="pillar"):
        commands = f"""
            cd /root/{repository}
            git switch --quiet main
            git merge --quiet --no-ff --no-edit {branch}
            git push --quiet origin main
        """
        new_master.run(self.master, commands)

    def live_pillars(self):
        """Return the files of the live pillar, what the minions hold, and what they get if they ask for their pillar now."""
        files = {path.name: path.read_text() for path in (self.master.root / "srv/pillar").glob("*.sls")}
        held = self.cluster.salt("pillar.raw", "kubernetes_controller")
        fresh = self.cluster.salt("k8s_config.load", "fresh=True")
        return files, held, {minion: config["components"] for minion, config in fresh.items()}

    def history(self):
        return json.loads(self.cluster.lab.salt_run("--out=json", "k8s_rollout.history").stdout)["history"]


def overlay(*layers):
    return yaml.safe_dump({"kubernetes_controller": merge(UNREHEARSED, *layers)})


def identity(output):
    return re.search(r"^Plan ID: (\S+)$", output, re.M)[1]


@pytest.fixture(scope="module")
def pipeline(disposable_shared, code_blocks):
    lab, blocks = disposable_shared.lab, dict(code_blocks("docs/change.md"))
    packages.offer(lab, ["git"])
    new_master.run(lab.master, "apt-get -qq update && apt-get -qqy --no-install-recommends install git")
    # The installation has the file roots in master.d, where Salt merges them with those of the recipe.
    installed = {"file_roots": yaml.safe_load(master.MASTER_CONFIG)["file_roots"]}
    lab.master.write("/etc/salt/master.d/zz_kubernetes_controller.conf", yaml.safe_dump(installed))
    lab.master.write(REVIEWS, blocks["yaml pipeline: pillar_roots"] + blocks["yaml pipeline: file_roots"])
    new_master.run(lab.master, blocks["bash pipeline: setup"])
    new_master.wait_for_minions(lab)
    lab.master.write("/srv/pillar/top.sls", master.TOP.replace("base:\n", blocks["yaml pipeline: top"]))
    for name in ("pillar", "salt"):
        new_master.run(lab.master, REPOSITORY.format(name=name))
    disposable_shared.salt("saltutil.refresh_pillar", "wait=True")
    return Pipeline(disposable_shared, blocks)


def test_only_what_was_reviewed_is_deployed(pipeline):
    cluster = pipeline.cluster
    pillars, processes, history = pipeline.live_pillars(), cluster.processes(), pipeline.history()

    pipeline.push("first", overlay(FIRST))
    status, reviewed = pipeline.plan("first")
    assert status == 0
    assert "+ --v=1" in reviewed
    assert pipeline.live_pillars() == pillars

    pipeline.merge("first")
    pipeline.push("second", overlay(FIRST, SECOND))
    pipeline.merge("second")
    status, refusal = pipeline.deploy()
    assert status == 1
    assert f"These differ from the plan {identity(reviewed)}:" in refusal
    assert re.findall(r"^ *- (\S+)$", refusal, re.M) == ["scheduler:config:percentageOfNodesToScore"]
    assert not cluster.renewed(processes)
    assert pipeline.history() == history

    status, reviewed = pipeline.plan("main")
    assert status == 0
    assert pipeline.deploy()[0] == 0
    assert cluster.renewed(processes) == {(node.name, "kube-scheduler") for node in cluster.nodes}
    *earlier, entry = pipeline.history()
    assert earlier == history
    assert (entry["plan"], entry["approved"], entry["result"]) == (identity(reviewed), True, "ok")
    assert {"scheduler:settings:v", "scheduler:config:percentageOfNodesToScore"} <= {*entry["edits"]}


def test_failed_plan_deploys_nothing(pipeline):
    history = pipeline.history()
    pipeline.push("invalid", overlay({"no_such_key": 1}))
    assert pipeline.plan("invalid")[0] == 1
    status, output = pipeline.deploy()
    assert status == 1
    assert "plan.txt has no plan" in output
    assert pipeline.history() == history


def test_files_of_manifests_are_planned_from_their_branch(pipeline):
    cluster, blocks = pipeline.cluster, pipeline.blocks
    document = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "greeting", "namespace": "default"}}
    pipeline.push("greeting", overlay(FIRST, SECOND, OBJECT))
    pipeline.push("greeting", yaml.safe_dump(document), repository="salt", file="greeting.yaml")
    *preparation, _ = blocks["bash pipeline: plan"].splitlines(keepends=True)
    status, reviewed = pipeline.job("".join(preparation) + blocks["bash pipeline: manifests"], "greeting")
    assert status == 0
    assert "ConfigMap default/greeting" in reviewed
    assert not (pipeline.master.root / "srv/salt/greeting.yaml").exists()

    for repository in ("pillar", "salt"):
        pipeline.merge("greeting", repository)
    new_master.run(pipeline.master, "git -C /srv/salt pull --quiet --ff-only")
    assert pipeline.deploy()[0] == 0
    assert cluster.kubectl("get", "configmap", "greeting", "-o", "name").stdout.split() == ["configmap/greeting"]
