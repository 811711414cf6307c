"""A site that follows docs/install.md word for word. Its master runs as the user salt, and has settings of its own."""

import contextlib
import re
import shutil
import subprocess
from types import SimpleNamespace

import yaml
from kclab import binaries, packages

from tests.support.nodes import new_master

URL = "file:///srv/git/kubernetes_controller"
NEXT = "99.0.1"
SETTINGS = {
    "file_roots": {"base": ["/srv/site"], "dev": ["/srv/site-dev"]},
    "ext_pillar": [{"cmd_json": """echo '{"external": "kept"}'"""}],
    "enable_fqdns_grains": False,
    "timeout": 45,  # as docs/salt.md advises for slow machines: five nodes run apt at once, on the cores of one
}
FILES = {
    "/etc/salt/master.d/site.conf": "runner_dirs: [/srv/site-runners]\n",
    "/srv/site-runners/site.py": "def hello():\n    return 'kept'\n",
    "/srv/site/motd": "kept",
    "/srv/site-dev/motd": "kept",
    "/srv/pillar/top.sls": "base:\n  '*':\n    - site\n",
    "/srv/pillar/site.sls": "site: kept\n",
}


def publish(repository):
    """
    Make ``repository`` a git repository without tags. Its newest release has the present files, and the commits before and after
    that release are broken. Returns the release's commit, and a function that adds another release.
    """
    defaults = repository / "kubernetes_controller/defaults.yaml"
    working = defaults.read_text()

    def git(*words):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.invalid"]
        return subprocess.check_output(["git", *identity, *words], cwd=repository, text=True).strip()

    def commit(message):
        git("add", "--all")
        git("commit", "--quiet", f"--message={message}")
        return git("rev-parse", "HEAD")

    def commit_broken(message):
        defaults.write_text("This is not the newest release, so nobody may get it.")
        commit(message)

    def release(version):
        defaults.write_text(re.sub(r"(?m)^version: .*", f"version: {version}", working))
        subprocess.check_call([repository / "tools/stamp-version"])
        released = commit(f"Release {version}")
        commit_broken("Release the lock earlier")
        return released

    def next_release():
        """Its runner and its modules need a file that the first release lacks."""
        (repository / "_utils/k8s_core/model/added.py").write_text('"""New."""\n')
        for name in ("_runners/k8s_rollout.py", "_modules/k8s_health.py"):
            with open(repository / name, "a") as file:
                file.write("\nimport k8s_core.model.added\n")
        return release(NEXT)

    git("init", "--quiet", "--initial-branch=main")
    commit_broken("Release 0.0.1")
    return release(yaml.safe_load(working)["version"]), next_release


@contextlib.contextmanager
def site(bare, code_blocks):
    """Yield a master without the formula, the manual's blocks, and ``run``, which runs one there."""
    lab, master = bare.lab, bare.lab.master
    packages.offer(lab, ["git"])
    new_master.run(master, "apt-get -qq update && apt-get -qqy --no-install-recommends install git")
    pages = ("docs/install.md", "docs/upgrade.md", "docs/production.md", "docs/uninstall.md")
    blocks = {words.partition(" ")[2]: text for page in pages for words, text in code_blocks(page)}

    def run(text, release=None):
        output = new_master.run(master, f"umask 077\nurl={URL}\n" + text.replace("RELEASE", release or first))
        print(f"$ {text}{output}")
        if "restart salt-master" in text:
            new_master.wait_for_minions(lab)
        return output

    with contextlib.ExitStack() as stack:
        stack.enter_context(new_master.installed(lab, config=yaml.safe_dump(SETTINGS)))
        for path, text in FILES.items():
            master.write(path, text)
        repository = master.root / "srv/git/kubernetes_controller"
        shutil.move(master.root / new_master.CLONE.lstrip("/"), repository)
        first, next_release = publish(repository)
        master.write("/etc/gitconfig", "[safe]\ndirectory = *\n")  # the repository is root's
        stack.callback(master.exec, ["rm", "-rf", "/etc/salt/spm.repos.d", "/var/cache/salt/spm"])
        master.exec(["mount", "-t", "tmpfs", "none", "/srv/checkout"])
        stack.callback(master.exec, ["umount", "/srv/checkout"])
        stack.callback(master.exec, ["rm", "-f", "/usr/local/bin/kubectl"])
        steps = [text for words, text in code_blocks("docs/install.md") if "on-master" in words or "file=" in words]
        yield SimpleNamespace(cluster=bare, master=master, run=run, blocks=blocks, steps=steps, next_release=next_release)


def configure(site):
    """Do the section "Install the formula"."""
    for text in (*site.steps[:2], site.blocks["identity: confirm"]):
        site.run(text)


def declare(site, more=""):
    """Do the section "Declare the cluster", and append ``more`` to its pillar."""
    pillar, top = site.steps[2:4]
    assert new_master.RELEASE in pillar
    pillar = pillar.replace(new_master.RELEASE, new_master.OFFLINE[new_master.RELEASE])
    site.master.write("/srv/pillar/kubernetes_controller.sls", pillar + more)
    site.master.write("/srv/pillar/top.sls", FILES["/srv/pillar/top.sls"] + top.removeprefix("base:\n"))


def roll_out(site):
    """Do the section "Roll out the control plane". On the lab's few cores, the status may ask for more time."""
    deploy, status = site.steps[-1].splitlines()
    site.run(deploy)
    output = site.run(f"{status} || true")
    if longer := re.search(r"Next: (salt-run k8s_rollout.status timeout_s=\d+)", output):
        output = site.run(longer[1])
    assert "No problems" in output


def install_kubectl(site):
    """Return the line by which a later shell uses the admin kubeconfig."""
    block = site.blocks["kubectl: master"].replace("https://dl.k8s.io", new_master.MIRROR).replace("amd64", binaries.ARCH)
    assert site.run(block) == "ok"
    return re.search(r"^export .*\n", block, re.M)[0]
