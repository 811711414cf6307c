"""
Renders the record of a rollout as a self-contained HTML page, without scripts, fonts or network requests.

Much of a record comes from minions, which are not trusted. All text in an element is therefore escaped, and the page's
Content-Security-Policy forbids scripts. Only ``write`` has side effects.
"""

import os
from collections.abc import Iterable
from typing import Any, NamedTuple

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.report import changes, summary
from k8s_core.master.report.record import as_number, describe
from k8s_core.model.formats.html import Html, element
from k8s_core.model.runs.record import ProgressEvent, Record, TableRow, WaveRecord
from k8s_core.model.util import clock, grouping, messages
from k8s_core.system import files

POLICY = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'"
UNKNOWN_DAYS = float("inf")  # the days of a certificate that cannot be read
# A certificate with fewer days left gets a warning colour. The admin's lasts only 30 days, and is due for renewal with 10 left.
LATER_DAYS, ADMIN_LATER_DAYS = 60, 10
ADMIN = ("admin", "admin.crt")  # its part and file in a record
SHORTEST_STEP, SHORTEST_NAMED = 0.01, 0.06  # the shares of a run from which a step is wide enough for a bar, and for its name
MOST = 200  # the most lines shown of one diff; the record has all of them
KINDS = {  # the kinds of segments in the timeline, with their names in the legend
    "ready": "prepared, rehearsed",
    "lock": "waiting for the restart lock",
    "away": "restart or reload, gate",
    "good": "ready",
    "bad": "refused or failed",
}
STEPS = {  # the kind of segment that each step begins
    "rehearsal": "ready", "rehearse": "ready", "prepare": "ready", "snapshot": "ready", "join": "ready", "turn": "lock",
    "promote": "away", "take_up": "away", "gate": "away", "remember": "good", "settle": "good", "done": "good",
    "go_back": "bad", "failed": "bad",
}  # fmt: skip
WAVES = {"passed": "good", "failed": "bad", "unfinished": "away"}  # the kind of segment for each result of a wave
MOST_MACHINES = 12  # the most names below the verdict
# The possible intervals between the timeline's ticks.
MARKS_S = (1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1800, 3600, 7200, 14400, 28800)
STYLE = """
:root{color-scheme:light dark;--back:#fff;--text:#1c2024;--faint:#60666d;--line:#d9dde1;--track:#eef0f2;
--ready:#7aa7d9;--lock:#d9b44a;--away:#e07b39;--good:#3d9a5f;--bad:#c9362f}
@media(prefers-color-scheme:dark){:root{--back:#16191c;--text:#e6e8ea;--faint:#9aa1a8;--line:#353a40;--track:#24282d;
--good:#46b06d;--bad:#e8635c}}
*{box-sizing:border-box}
body{margin:0 auto;padding:1rem;max-width:60rem;background:var(--back);color:var(--text);font:16px/1.45 system-ui,sans-serif}
h1{font-size:1.4rem;margin:0 0 .3rem}h2{font-size:1.1rem;margin:2rem 0 .6rem;border-bottom:1px solid var(--line)}
h3{font-size:1rem;margin:1rem 0 .2rem}p{margin:.3rem 0}.faint{color:var(--faint);font-size:.85rem}
.verdict{border-left:.4rem solid var(--lock);padding:.4rem .8rem;background:var(--track);overflow-wrap:anywhere;
white-space:pre-line}.verdict.ok{border-color:var(--good)}.verdict.failed{border-color:var(--bad)}
.legend span{display:inline-block;margin-right:1rem}.legend i{display:inline-block;width:.8rem;height:.8rem;margin-right:.3rem}
.axis{position:relative;height:1.4rem}
.axis span{position:absolute;border-left:1px solid var(--line);padding-left:.25rem;white-space:nowrap}
.lane{margin:.45rem 0}.lane summary{color:inherit;overflow-wrap:anywhere}
.track{display:block;position:relative;height:.8rem;background:var(--track)}
.track i{position:absolute;top:0;bottom:0;min-width:2px}.track.steps{height:1.3rem}
.steps i{background:var(--line);border-left:1px solid var(--back);font:normal .75rem/1.3rem system-ui,sans-serif;
text-indent:.2rem;white-space:nowrap;overflow:hidden;text-overflow:ellipsis}
.node{display:grid;grid-template-columns:minmax(0,3fr) minmax(0,9fr) minmax(0,4fr);gap:0 .5rem;align-items:center;
font-size:.75rem;line-height:1.2;overflow-wrap:anywhere}.node .track{height:.6rem}.node:hover{background:var(--track)}
.wave{padding:.15rem 0;border-top:1px solid var(--line)}.node.scale{position:sticky;top:0;z-index:1;background:var(--back)}
.ready{background:var(--ready)}.lock{background:var(--lock)}.away{background:var(--away)}.good{background:var(--good)}
.bad{background:var(--bad)}pre{margin:.3rem 0;padding:.5rem;background:var(--track);font-size:.8rem;white-space:pre-wrap;
overflow-wrap:anywhere}pre b{font-weight:400}pre b.plus{color:var(--good)}pre b.minus{color:var(--bad)}
pre.failure{border-left:.3rem solid var(--bad)}details{margin:.2rem 0}summary{cursor:pointer;color:var(--faint);font-size:.85rem}
table{border-collapse:collapse;width:100%;font-size:.85rem}td,th{text-align:left;padding:.2rem .5rem .2rem 0;vertical-align:top;
border-bottom:1px solid var(--line);overflow-wrap:anywhere}td.days,td.until{white-space:nowrap}
td.days i{display:inline-block;width:.7rem;height:.7rem;margin-right:.4rem}
@media(max-width:36rem){th{display:none}tr{display:block;padding:.2rem 0;border-bottom:1px solid var(--line)}
td{display:inline-block;border:0;padding:0 .7rem 0 0}}
"""


class WaveBar(NamedTuple):
    """Holds a wave, and its place on the timeline in seconds after the start of the run."""

    wave: WaveRecord
    start: float
    stop: float

    @property
    def text(self) -> str:
        return f"wave {self.wave['number']}, {self.wave['action']}, {self.wave['result']}"


def write(source: str, data: Record, path: str | None) -> str:
    """Write a record as a page that only its owner can read, by default beside the file ``source``. Return the page's path."""
    if "error" in data:
        raise FormulaError(data["error"])
    path = os.path.abspath(path or f"{source.removesuffix('.json')}.html")
    try:
        files.write(path, build(data, summary.verdict(data)), mode="600")
    except OSError as exc:
        raise FormulaError(f"{path} cannot be written: {exc.strerror} (salt-run runs as {files.account()})") from exc
    return path


def build(data: Record, verdict: str) -> str:
    """Return the HTML page for a record. Records of older releases have no timeline."""
    title = f"{summary.noun(data).capitalize()} started at {str(data.get('started')).replace('T', ' ').rstrip('Z')}"
    machines = messages.some([*map(str, data.get("nodes", []))], MOST_MACHINES)
    content = [
        element("h1", title),
        element("p", verdict, kind=f"verdict {data.get('result') if data.get('result') in ('ok', 'failed') else ''}".strip()),
        element("p", f"Machines: {machines}. All times UTC.", kind="faint"),
        *_failures(data),
        *_set_aside(data),
        *_time_line(data),
        *_what_changed(data),
        *_steps(data),
        *_certificates(data.get("certificates")),
    ]
    head = [
        Html('<meta charset="utf-8">'),
        Html(f'<meta http-equiv="Content-Security-Policy" content="{POLICY}">'),
        Html('<meta name="viewport" content="width=device-width, initial-scale=1">'),
        element("title", title),
        Html(f"<style>{STYLE}</style>"),
    ]
    return "\n".join(["<!DOCTYPE html>", '<html lang="en">', element("head", *head), element("body", *content), "</html>", ""])


def _failures(data: Record) -> Iterable[Html]:
    """Yield the sections on failures and unknown results. Each message appears once, with all machines that report it."""
    for title, sections, kind in (
        ("What it would do" if summary.asks(data) else "What failed", summary.headed(data, "failures"), "failure"),
        ("Not known yet", summary.headed(data, "unknown"), ""),
    ):
        if sections:
            yield element("h2", title)
        for heading, text in sections:
            yield element("h3", heading)
            yield element("pre", text, kind=kind)


def _set_aside(data: Record) -> Iterable[Html]:
    """Yield the section on the nodes that were set aside. Each reason appears once, with all nodes that have it."""
    by_reason = grouping.by_key((str(reason), name) for name, reason in data.get("set_aside", {}).items())
    if by_reason:
        yield element("h2", f"Nodes set aside: {len(data['set_aside'])}")
    for reason, (first, *others) in by_reason.items():
        yield element("h3", first, *[f", {name}" for name in others])  # one long text would be truncated
        yield element("pre", reason)


def _time_line(data: Record) -> Iterable[Html]:
    """Yield the timeline: the master's steps, the components of the controllers, and the nodes. Each covers the whole run."""
    events, bars = data.get("progress", []), _bars(data)
    if not events and not bars:
        return
    end = max([as_number(data.get("seconds")), *(event["after_s"] for event in events), *(bar.stop for bar in bars), 1.0])
    yield element("h2", "Timeline")
    yield element("div", *_marks(end), kind="axis faint")
    yield _step_lane(data, end)
    if events:
        yield from _component_lanes(data, end)
    if bars:
        yield from _node_lanes(data, bars, end)


def _step_lane(data: Record, end: float) -> Html:
    """Return the lane of the master's steps. It explains the time in which no component changes and no wave runs."""
    segments = []
    for step in data.get("steps", []):
        start, seconds = as_number(step.get("after_s")), as_number(step["seconds"])
        if "after_s" in step and seconds >= SHORTEST_STEP * end:
            label = step["name"] if seconds >= SHORTEST_NAMED * end else ""
            segments.append(_segment("step", start, start + seconds, f"{step['name']}, {seconds:.0f} s", end, label))
    return element("div", *segments, kind="track steps")


def _component_lanes(data: Record, end: float) -> Iterable[Html]:
    """Yield a lane for each machine and component that reported progress, sorted by ``_interrupted``."""
    events = data["progress"]
    lanes = grouping.by_key(((event["node"], name), event) for event in events for name in event["component"].split(", "))
    yield element("h3", "Controllers")
    yield element("p", *[element("span", element("i", kind=kind), name) for kind, name in KINDS.items()], kind="legend faint")
    for (machine, component), progress in sorted(lanes.items(), key=lambda lane: (_interrupted(lane[1]), lane[0])):
        rows = [row for row in data.get("rows", []) if (row["node"], row["component"]) == (machine, component)]
        stretches = [
            _segment(kind, start, stop, text, end)
            for kind, start, stop, text in _stretches(progress, end, any(row.get("result") == "old serving" for row in rows))
        ]
        steps = ["{:7.1f} s  {:<9}  {}\n".format(event["after_s"], *describe(event["step"], event["said"])) for event in progress]
        yield element(
            "details",
            element(
                "summary",
                element("b", f"{machine}  {component}"),
                f"  {'; '.join(filter(None, [_outcome(row, data) for row in rows]))}",
                element("span", *stretches, kind="track"),
            ),
            element("pre", "".join(steps)),
            kind="lane",
        )


def _bars(data: Record) -> list[WaveBar]:
    """Return the waves that have begun. One that has no duration, because it never ended, lasts until the end of the record."""
    waves = data.get("waves", [])
    origin = min((as_number(wave["began"]) for wave in waves), default=0.0)
    with suppress(ValueError):
        origin = clock.epoch(str(data.get("started")))
    bars = []
    for wave in waves:
        start, seconds = max(as_number(wave["began"]) - origin, 0.0), as_number(wave["seconds"])
        is_open = wave["result"] == "unfinished" and not seconds
        bars.append(WaveBar(wave, start, max(start, as_number(data.get("seconds"))) if is_open else start + seconds))
    return bars


def _node_lanes(data: Record, bars: list[WaveBar], end: float) -> Iterable[Html]:
    """Yield a lane of one line for each node, with a bar for each of its waves. Nodes are grouped by their first wave."""
    yield element("h3", "Nodes")
    for action, own in grouping.by_key((bar.wave["action"], bar) for bar in bars).items():
        expected = sum(len(roll["waves"]) for roll in data.get("rolls", []) if roll["action"] == action)
        yield element("p", f"Waves of the {action}: {len(own)} begun", f", {expected} expected." if expected else ".")
    yield element("p", *[element("span", element("i", kind=kind), name) for name, kind in WAVES.items()], kind="legend faint")
    lanes = grouping.by_key((name, bar) for bar in bars for name in bar.wave["nodes"])
    groups = grouping.by_key(
        (bars.index(own[0]), _node_lane(name, own, end, name in data.get("set_aside", {}))) for name, own in lanes.items()
    )
    scale = element("div", element("span"), element("div", *_marks(end), kind="axis"), kind="node scale faint")
    yield element("div", scale, *[element("div", *group, kind="wave") for group in groups.values()])


def _node_lane(name: str, bars: list[WaveBar], end: float, is_set_aside: bool) -> Html:
    segments = [
        _segment(WAVES.get(bar.wave["result"], "away"), bar.start, bar.stop, f"{bar.text}, {bar.stop - bar.start:.0f} s", end)
        for bar in bars
    ]
    # A bar may be too short for a text, and a colour alone does not reach every reader.
    texts = element("span", "; ".join(bar.text for bar in bars), element("b", "; set aside") if is_set_aside else None)
    return element("div", element("span", name), element("span", *segments, kind="track"), texts, kind="node")


def _segment(kind: str, start: float, stop: float, text: str, end: float, label: str = "") -> Html:
    style = f"left:{100 * start / end:.2f}%;width:{100 * (stop - start) / end:.2f}%"
    return element("i", label, kind=kind, style=style, title=text)


def _marks(end: float) -> Iterable[Html]:
    """Yield the ticks of the timeline's axis, at round times."""
    interval_s = next((seconds for seconds in MARKS_S if end / seconds <= 6), end)
    for number in range(int(end / interval_s) + 1):
        after = number * interval_s
        if after < 0.9 * end:  # a label near the right edge would not fit
            text = f"{after:g} s" if interval_s < 60 else f"{after / 60:g} min"
            yield element("span", text, style=f"left:{100 * after / end:.2f}%")


def _interrupted(progress: list[ProgressEvent]) -> float:
    """Return when a component's change first went beyond preparation: it waited for the lock, restarted or failed."""
    return min((event["after_s"] for event in progress if STEPS.get(event["step"], "ready") != "ready"), default=float("inf"))


def _stretches(progress: list[ProgressEvent], end: float, old_serves: bool = False) -> Iterable[tuple[str, float, float, str]]:
    """
    Yield the kind, start, stop and text of each segment of a lane. A segment lasts until the next event, or until ``end``.

    If the former generation serves again after a failure (``old_serves``), only the rollback is shown as bad.
    """
    for event, after in zip(progress, [*progress[1:], None], strict=True):
        kind = "bad" if event["ok"] is False else STEPS.get(event["step"], "ready")
        if old_serves and event["step"] == "failed":
            kind = "good"
        if event["ok"] is None or kind in ("good", "bad"):  # leave a gap after a passed rehearsal, while the component waits
            yield kind, event["after_s"], after["after_s"] if after else end, " ".join(describe(event["step"], event["said"]))


def _outcome(row: TableRow, data: Record) -> str:
    """Return the result and the downtime of a component's change, in one line."""
    downtime = f", down for {as_number(row.get('away_s')):.1f} s" if row.get("away_s") else ""
    result = summary.outcome(row, data)
    return f"{result}{downtime}" if result else ""


def _what_changed(data: Record) -> Iterable[Html]:
    """Yield the section that shows the changes as diffs. Machines with the same change are grouped."""
    differences, others = changes.grouped(data.get("rows", [])), summary.grouped(data.get("others", []))
    if differences or others:
        yield element("h2", "What would change" if data.get("test") else "What changed")
    heading = ""
    for change in differences:
        previous_heading, heading = heading, ": ".join(filter(None, change[:2]))
        if heading != previous_heading:
            yield element("h3", heading)
        yield element("p", ", ".join(sorted(change.machines)), kind="faint")
        if change.diff:
            signs = {"+": "plus", "-": "minus"}
            yield element("pre", *[element("b", f"{line}\n", kind=signs.get(line[:1], "")) for line in change.diff[:MOST]])
    if others:
        yield element("h3", "Other changes")
    by_machines = grouping.by_key((", ".join(machines), f"{comment or state}\n") for state, comment, machines in others)
    for names, lines in by_machines.items():
        yield element("p", names, kind="faint")
        yield element("pre", *lines[:MOST])


def _steps(data: Record) -> Iterable[Html]:
    """Yield the table of the run's steps, including those that were not started."""
    rows = [
        element("tr", element("td", f"{as_number(step.get('after_s')):.0f} s"), element("td", step["name"]),
                element("td", f"{as_number(step['seconds']):.1f} s"), element("td", "failed" if step["result"] is False else ""))
        for step in data.get("steps", [])
    ]  # fmt: skip
    rows += [element("tr", element("td", "-"), element("td", name), element("td", "-"), element("td", "not started"))
             for name in data.get("not_started", [])]  # fmt: skip
    if rows:
        heading = element("tr", *[element("th", name) for name in ("after", "step", "took", "")])
        yield element("h2", "Steps")
        yield element("details", element("summary", f"all {len(rows)}"), element("table", heading, *rows))


def _certificates(by_machine: Any) -> Iterable[Html]:
    """Yield the table of certificates, the next to expire first. Those with the same expiry and machines are in one row."""
    ends: dict[tuple[float, str, str, str], list[str]] = {}
    for machine, parts in by_machine.items() if isinstance(by_machine, dict) else ():
        for part, by_file in parts.items() if isinstance(parts, dict) else ():
            for file, facts in by_file.items() if isinstance(by_file, dict) else ():
                days = facts.get("days") if isinstance(facts, dict) else None
                if isinstance(days, (int, float)):
                    key = (float(days), str(facts.get("until")), str(part), str(file))
                else:
                    key = (UNKNOWN_DAYS, str(facts if isinstance(facts, str) else "cannot be read"), str(part), str(file))
                ends.setdefault(key, []).append(str(machine))
    groups: dict[tuple[float, str, str], dict[str, list[str]]] = {}
    for (days, until, part, file), machines in sorted(ends.items()):
        groups.setdefault((days, until, ", ".join(sorted(machines))), {}).setdefault(part, []).append(file)
    if groups:
        yield element("h2", "Certificates by days left")
        yield element("table", *[_certificate(*key, parts) for key, parts in groups.items()])


def _certificate(days: float, until: str, machines: str, parts: dict[str, list[str]]) -> Html:
    known = days != UNKNOWN_DAYS
    is_admin = {(part, name) for part, names in parts.items() for name in names} == {ADMIN}
    soon, later = (summary.ADMIN_SOON_DAYS, ADMIN_LATER_DAYS) if is_admin else (summary.SOON_DAYS, LATER_DAYS)
    kind = "bad" if not known or days < soon else "lock" if days < later else "good"
    names = "; ".join(f"{part}: {', '.join(names)}" for part, names in parts.items())
    return element(
        "tr",
        element("td", element("i", kind=kind), f"{days:.0f} days" if known else "?", kind="days"),
        element("td", until, kind="until" if known else ""),
        element("td", element("span", machines, kind="faint"), element("p", names)),
    )
