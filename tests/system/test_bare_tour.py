"""The tour of the lab, as docs/tour.md has it."""

import subprocess

from tests.support import COMMAND_TIMEOUT_S, ROOT


def test_tour(bare, code_blocks):
    script = "".join(text for words, text in code_blocks("docs/tour.md") if words == "bash tour")
    script = script.replace("sudo ./lab/lab down\n", "").replace("sudo ./lab/lab", f"./lab/lab --name {bare.lab.name}")
    command = ["bash", "-euo", "pipefail", "-c", f"exec 2>&1\n{script}"]
    process = subprocess.run(command, cwd=ROOT, input="", capture_output=True, text=True, check=False, timeout=COMMAND_TIMEOUT_S)
    print(process.stdout)
    assert process.returncode == 0
    refusal, rollback, restore = process.stdout.split("\nexit status 1\n")
    assert "Deployment kube-system/node-agent: new pods would not be admitted" in refusal
    assert "rolled back" in rollback
    assert "These would be lost: configmaps/default/too-late." in restore
    assert bare.kubectl("get", "configmaps", "-o", "name").stdout.split() == ["configmap/kube-root-ca.crt", "configmap/precious"]
