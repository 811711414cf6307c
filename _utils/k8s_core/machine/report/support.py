"""Collect a machine's part of the support archive. It is redacted here: a job's return passes the event bus and job cache."""

from collections.abc import Mapping, Sequence

import salt.utils.yaml

from k8s_core.errors import ConfigError
from k8s_core.machine.generation import disk
from k8s_core.machine.kubelet import layout
from k8s_core.model.config import masking, node_schema
from k8s_core.model.config.parse import normalise
from k8s_core.model.config.schema import ORDER, PILLAR
from k8s_core.model.config.sections import TABLE
from k8s_core.model.nodes.node_reports import Collected
from k8s_core.model.util.job import Job
from k8s_core.system import deployed, run, salt_minion, versions
from k8s_core.system.salt_minion import ERRORS

UNITS = (*ORDER, "kubernetes-haproxy", "kubernetes-keepalived", "kubernetes-backup", "salt-minion")
LINES, LINE_CHARS = 1000, 2000
JOURNALS_BYTES = 400 * 1024  # together; Salt trims an event at 1 MiB
JOURNAL_S = 10


def collect(job: Job, homes: Mapping[str, str]) -> Collected:
    """Collect a controller's data for a bug report. The pillar is not resolved, so this also works where it is invalid."""
    releases = {name: disk.release(home) for name, home in homes.items()}
    report: Collected = {"versions": {**versions.of_machine(), **releases}, "journals": {}, "missing": []}
    try:
        present = salt_minion.opened(job, salt_minion.refresh(job))
    except ConfigError:
        return report | {"missing": ["journals: its Salt key does not open its pillar, so its secrets cannot be masked"]}
    if ERRORS in present or not present.get(PILLAR):
        return report | {"missing": ["journals: its pillar is missing or does not render, so its secrets cannot be masked"]}
    text = job.functions["cp.get_file_str"](salt_minion.DEFAULTS, saltenv=salt_minion.saltenv(job))
    defaults = TABLE.completed(salt.utils.yaml.safe_load(text or "{}"))
    pillars = [present, *(copy.pillar for copy in deployed.own(job).values())]  # a secret may be deployed, and edited since
    secrets = [
        secret for own in pillars for secret in masking.secrets(normalise.form(own[PILLAR]), TABLE.completed(defaults), own)
    ]
    return _with_journals(report, UNITS, sorted({*secrets}, key=len, reverse=True))


def of_kubelet() -> Collected:
    """Collect the journals of a node."""
    secrets = layout.secrets()
    releases = {**versions.of_machine(), node_schema.KUBELET: layout.manifest(layout.read("live")).get("release")}
    units = node_schema.KUBELET, node_schema.PROXY, node_schema.FLANNEL, node_schema.ROUTER, "containerd"
    return _with_journals({"versions": releases, "journals": {}, "missing": []}, units, secrets)


def _with_journals(report: Collected, units: Sequence[str], secrets: Sequence[str]) -> Collected:
    journals = {}
    for unit in units:
        command = ["journalctl", "--no-pager", "--quiet", "--utc", "-o", "short-iso", "-n", str(LINES), "-u", f"{unit}.service"]
        try:
            if text := run.output(run.program(command, timeout_s=JOURNAL_S)):
                journals[unit] = text
        except run.ProgramError as exc:
            report["missing"].append(masking.redact(f"the journal of {unit}: {exc.reason}", secrets))
    for unit, text in journals.items():  # cut afterwards: half a secret is not recognised
        report["journals"][unit] = _tail(masking.redact(text, secrets), JOURNALS_BYTES // len(journals))
    return report


def _tail(text: str, size: int) -> str:
    """Return the last lines that fit into ``size`` bytes."""
    data = "".join(f"{line[:LINE_CHARS]}\n" for line in text.splitlines()).encode()
    return (data if len(data) <= size else data[-size:].partition(b"\n")[2]).decode()
