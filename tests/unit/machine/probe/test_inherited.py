"""What a component would inherit from the host after a restart."""

import subprocess

import pytest

from k8s_core.machine.probe import inherited
from k8s_core.system import processes

COMPONENT = {"name": "kube-scheduler", "key": "scheduler", "unit": {"Service": {}}, "ignore": []}


@pytest.mark.parametrize("has_exited", [False, True])
def test_only_a_running_process_lacks_a_variable(monkeypatch, has_exited):
    monkeypatch.setattr(inherited, "environment", lambda: {"": "HTTPS_PROXY=http://127.0.0.1:3128"})
    monkeypatch.setattr(inherited, "_damaged_files", lambda *_: [])
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={"PATH": "/usr/bin:/bin"}) as process:
        process.stdin.write(b"started\n")
        process.stdin.flush()
        process.stdout.readline()
        monkeypatch.setattr(processes, "of_unit", lambda _: processes.Process("active", process.pid, 1.0))
        if has_exited:
            process.communicate()
        findings = inherited.findings({"kube-scheduler": COMPONENT})
    assert ["HTTPS_PROXY" in finding.detail for finding in findings] == ([] if has_exited else [True])
