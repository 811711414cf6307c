"""Renders the status of a cluster on one screen."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from k8s_core.master.report import summary, terminal
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import Copy
from k8s_core.model.config.schema import API, PILLAR
from k8s_core.model.controllers import causes, tasks
from k8s_core.model.controllers.causes import Problem
from k8s_core.model.controllers.status import Diagnosis, Overview
from k8s_core.model.util import clock, grouping, messages

COLUMNS = {"etcd": "ETCD", API: "API SERVER", "kube-controller-manager": "CONTROLLER MANAGER", "kube-scheduler": "SCHEDULER"}


def overview(controllers: list[str], reports: Mapping[str, Diagnosis], copies: Sequence[Copy], unfinished: list[str]) -> Overview:
    """Combine the controllers' reports into an overview. The caller fills in kubelets, edits, tasks, destination and notes."""
    live = [entry for report in reports.values() for entry in report.get("releases", {}).items()]
    releases = grouping.by_key(("etcd" if name == "etcd" else "Kubernetes", release) for name, release in live)
    certificates = [
        {"node": controller, "component": name, "file": file, "days": facts["days"], "until": facts["until"]}
        for controller, report in reports.items()
        for name, endings in report.get("certificates", {}).items()
        for file, facts in endings.items()
        if facts["until"]
    ]
    members = [report["etcd"] for report in reports.values() if "etcd" in report]
    largest = max(members, key=lambda member: member["size"], default=None)
    return {
        "nodes": {controller: reports.get(controller, {}).get("components") for controller in controllers},
        "releases": {name: sorted({*values}) for name, values in sorted(releases.items())},
        "kubelets": None,
        "etcd": {"size": largest["size"], "quota": largest["quota"]} if largest else None,
        "certificate": min(certificates, key=lambda entry: entry["until"], default=None),
        "backup": max(copies, key=lambda copy: copy["made"], default=None),
        "drift": {controller: report["drift"] for controller, report in reports.items() if report.get("drift")},
        "pending": [],
        "unfinished": unfinished,
        "tasks": {},
        "destination": None,
        "notes": [],
    }


def screen(status: Overview, problems: Sequence[Problem], now: float, has_destination: bool = False) -> str:
    """Render the status: a table of the controllers, facts on the cluster, notes and problems."""
    rows = [
        [controller, *("unknown" if states is None else states.get(name, "-") for name in COLUMNS)]
        for controller, states in status["nodes"].items()
    ]
    sections = [terminal.table([["NODE", *COLUMNS.values()], *rows]), terminal.table([*_facts(status, now, has_destination)])]
    sections += [f"Note: {note}" for note in status["notes"]]
    return "\n\n".join([*sections, *(map(causes.describe, problems) if problems else ["No problems."])])


def line(status: Overview, problems: Sequence[Problem]) -> str:
    """Summarize a cluster's status in one line, for a list of several clusters."""
    ready = sum(bool(states) and not {"FAILED", "unknown"} & {*(states or {}).values()} for states in status["nodes"].values())
    facts = [f"{ready}/{len(status['nodes'])} controllers ready", _releases(status)]
    facts += [label for label in ("drift", "pending", "unfinished") if status.get(label)]
    verdict = f"{summary.count(problems, 'problem')}: {', '.join(dict.fromkeys(p['cause'] for p in problems))}"
    return f"{verdict if problems else 'healthy'} ({'; '.join(facts)})"


def _facts(status: Overview, now: float, has_destination: bool) -> Iterator[tuple[str, str]]:
    yield "Releases:", _releases(status)
    yield "Nodes:", _nodes(status["kubelets"])
    if etcd := status["etcd"]:
        usage = f"of {backup.size(etcd['quota'])} ({etcd['size'] / etcd['quota']:.0%})" if etcd["quota"] else "(no quota)"
        yield "etcd:", f"{backup.size(etcd['size'])} {usage}"
    if first := status["certificate"]:
        yield "Next expiry:", f"in {first['days']} days ({first['file']} of {first['component']} on {first['node']})"
    copy = status["backup"]
    yield "Last backup:", f"{_ago(clock.epoch(copy['made']), now)}, on {copy['location']}" if copy else "none"
    if has_destination:
        copy = status["destination"]
        yield "At destination:", f"{_ago(clock.epoch(copy['made']), now)}: {copy['path']}" if copy else "none found"
    for name in (tasks.RENEWAL, tasks.DRILL):
        state = status["tasks"].get(name) or tasks.task()
        schedule = f"schedule: {state['schedule']}" if state["schedule"] else "not scheduled"
        yield f"Last {name}:", f"{_ago(state['succeeded'], now) if state['succeeded'] else 'none'} ({schedule})"
    drift = grouping.by_key((name, controller) for controller, components in status["drift"].items() for name in components)
    changes = "; ".join(f"{name} on {', '.join(controllers)}" for name, controllers in drift.items())
    silent = ", ".join(controller for controller, states in status["nodes"].items() if states is None)
    sentences = [f"unknown on {silent}"] if silent else []
    if drift:
        sentences.append(f"{changes}. See `salt-run k8s_rollout.plan`.")
    yield "Drift:", "; ".join(sentences) or "none"
    yield "Pending edits:", _pending(status["pending"])
    for text in status["unfinished"] or ["none"]:
        yield "Unfinished:", text


def _pending(keys: Sequence[str]) -> str:
    edits = "the pillar cannot be read" if PILLAR in keys else messages.some(keys, 3)
    return f"{edits}. See `salt-run k8s_rollout.plan`." if keys else "none"


def _nodes(kubelets: Mapping[str, Mapping[str, Any]] | None) -> str:
    if not kubelets:
        return "unknown" if kubelets is None else "none"
    down = [name for name, node in kubelets.items() if not node["ready"]]
    skewed = [f"{name} ({node['release']})" for name, node in kubelets.items() if node["skewed"]]
    releases = ", ".join(sorted({node["release"] for node in kubelets.values()} - {""}))
    readiness = f"{len(kubelets) - len(down)} of {len(kubelets)} ready"
    parts = [f"{readiness} ({releases})" if releases else readiness]
    parts += [f"{label}: {messages.some(names, 5)}" for label, names in (("not ready", down), ("out of skew", skewed)) if names]
    return "; ".join(parts)


def _ago(moment: float, now: float) -> str:
    return f"{backup.age(max(now - moment, 0))} ago"


def _releases(status: Overview) -> str:
    return ", ".join(f"{name} {' and '.join(values)}" for name, values in status["releases"].items()) or "unknown"
