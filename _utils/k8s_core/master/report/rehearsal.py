"""Renders the final report of ``k8s_rollout.rehearse``."""

from k8s_core.master.report import summary
from k8s_core.model.checks import impact
from k8s_core.model.runs.record import Record

LIMITS = (
    "Not checked in a sandbox: webhooks, admission policies, connections to kubelets and aggregated APIs, and changes of the "
    "workers (docs/rehearsal.md)."
)


def text(record: Record) -> str:
    """Return the failures, what was not checked, and last the line on the workloads."""
    report = record.get("workloads")
    if not report:
        return summary.summary(record)
    blocks = [*map(summary.section, summary.headed(record, "failures")), *record["warnings"]]
    if report["already_failing"]:
        blocks.append(f"Not counted, as they fail with the live configuration, too: {impact.names(report['already_failing'])}.")
    if record["result"] == "ok":
        return "\n\n".join([*blocks, LIMITS, f"Nothing was rolled out.\nThe rehearsal passed: {impact.summary(report)}"])
    return "\n\n".join([*blocks, LIMITS, impact.summary(report) if report["affected"] else summary.verdict(record)])
