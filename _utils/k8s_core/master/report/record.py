"""The record of a rollout: what the events of the master's bus add up to, and the line to print for each. Plain functions."""

import datetime
import os
import time
from collections.abc import Sequence
from typing import Any, TypedDict

from k8s_core.master import jobs
from k8s_core.model.config.schema import ORDER
from k8s_core.node.component.process import PROGRESS

FACTS = ("from", "to", "process", "seconds", "away_s", "result", "step")  # of a row of the table
GOOD = ("new serving", "defragmented")  # results of a change
ROOM = "room"  # a step of which only its line counts: it is about the data, and changes no component
JOB = "job"  # the type of what announces a job, beside Salt's own types
IN_PARALLEL = "Started in a separate process"
SILENT = "The minion did not answer. If salt-minion does not run there, start it. The next rollout goes on from there."
UNKNOWN = "not known yet"
END = "The orchestration ran to its end"  # the state of orchestrate/end.sls
RETCODES = {"ok": 0, "failed": 1, "stopped": 1, "paused": 3}
NO_REASON = "It failed, and gave no reason. Salt's own messages are in the log beside the record."
COMPONENT, REMOVED = "k8s_component_|-", "_|-removed"  # how Salt's name of a component's state begins, and how it may end
SWITCHED = "_|-switched"  # the change of such a component ends when it serves
CONFIRM = "Nothing was changed. To do it, run this again with confirm=True."  # how a question ends that a run only asks
# What an SLS is about, if its name does not say it.
PARTS = {"pki": "certificates", "deploy": "rollout", "evict": "eviction", "kubernetes_controller": "control plane"}
MOST_ROWS, LONGEST = 1000, 300  # of what minions tell: rows, and characters of each word
MOST_SAID = 2000  # characters of a line
State = dict[str, Any]  # what a state answers
Once = dict[str, Any] | None  # what an operator says of a run: pillar values that count once,
Test = bool | None  # and whether it is a test run
TableRow = dict[str, Any]  # node, component, FACTS (None for what is not known), and ``changes`` as its state has them
TOLD, TOLD_SIGNS = 5000, 1000  # pieces of progress that a record keeps, and the signs of each; a rotation of all CAs has 800


class Step(TypedDict):
    """A step of the orchestration that ended."""

    name: str
    seconds: float
    result: bool | None
    nodes: list[str]
    after_s: float  # when it began, since the rollout did


class Progress(TypedDict):
    """What a node told of a component while it was changed."""

    after_s: float
    node: str
    component: str  # several, joined by commas, if they are rehearsed together
    step: str
    said: str
    ok: bool | None  # how the step ended; None if it began


class Told(TypedDict):
    """What a state said."""

    node: str
    state: str  # its name, which says what should be
    part: str  # what it is about
    said: str


class Data(TypedDict, total=False):
    """A record, as it is kept."""

    error: str  # alone, with ``retcode``, if the record cannot be read
    clusters: dict[str, str]  # with ``retcode``, of a run over several: a sentence for each
    jid: str
    what: str
    pids: list[int]
    test: bool
    started: str
    seconds: float
    result: str  # running, or a key of RETCODES
    retcode: int
    rows: list[TableRow]
    steps: list[Step]
    failures: list[Told]
    not_started: list[str]
    nodes: list[str]
    unknown: list[Told]
    others: list[Told]  # what changed, or would, beside components
    progress: list[Progress]
    warnings: list[str]
    pending: str  # what a run has not done that did all its steps, in words that follow its name
    api_down: list[str]  # after a failure or a stop at which no API server is ready: the controllers that said so
    certificates: dict[str, Any]  # at the end, by minion and component
    awaits: str  # while it runs: what ``last`` says of it
    turn: str  # until it may change the cluster: the run that has to end before
    behind: list[str]  # beside what ``last`` shows: a sentence on each run that waits for its turn


class Record:
    """What the events of one rollout add up to; ``note`` takes an event and returns the lines to print for it."""

    def __init__(self, jid: str, test: bool = False, now: float | None = None, what: str = "rollout") -> None:
        self.jid, self.total = jid, 0  # states that the orchestration has, without those of rollouts within it
        self.jobs = jobs.Jobs()
        self.running: dict[str, float] = {}  # steps, since when
        self.asking: set[str] = set()  # steps that only ask minions
        self.applied: dict[str, str] = {}  # steps that apply something on minions, and what
        self.unknown: set[str] = set()  # who could not tell since the last step's end
        self.switched: set[tuple[str, str]] = set()  # components that a step stopped, and another one started
        self.certificates: dict[str, Any] = {}  # by minion, as they were when its health was asked last
        self.halt = ""  # stopped or paused, if a step ended the run without a failure
        self.heard = ""  # the last step that ended, or what a component told or a job did since
        self.data: Data = {
            "jid": jid, "what": what, "pids": [os.getpid()], "test": test, "started": utc(now or time.time()), "seconds": 0.0,
            "result": "running", "retcode": 1, "rows": [], "steps": [], "failures": [], "not_started": [], "nodes": [],
            "unknown": [], "others": [], "progress": [], "warnings": [],
        }  # fmt: skip

    def note(self, tag: str, data: Any, now: float) -> list[str]:
        """Take one event of the master's bus, whoever's it is; return lines."""
        data = data if isinstance(data, dict) else {}
        if tag == PROGRESS:
            return self._progress(data.get("id"), data.get("data"), now)
        if tag == f"salt/run/{self.jid}/args":
            return self._step_starts(data, now)
        if tag.startswith(f"salt/job/{self.jid}/prog/"):
            self.total = self.total or data.get("len", 0)
            return self.step_ended(data.get("ret"), now)
        part = tag.split("/")
        if part[:2] == ["salt", "job"] and part[3:] == ["new"]:
            self.jobs.begins(part[2], data, now)
            self.heard = self.jobs.work or self.heard
        elif part[:2] == ["salt", "job"] and part[3:4] == ["ret"]:
            states = data.get("return") if str(data.get("fun")).startswith("state.") else None
            if self.jobs.returns(part[2], part[-1]) and isinstance(states, dict):
                for told in [one for one in states.values() if isinstance(one, dict) and "certificates" in one]:
                    self.certificates[part[-1]] = told["certificates"]
                if self.data["test"]:  # a step tells only of nodes with changes, not of what a node cannot know
                    self._unknown(part[-1], states)
        return []

    def synced(self, names: dict[str, list[str] | None]) -> list[str]:
        """Return a line that tells which of the formula's modules the master synced, if any."""
        fresh = sorted({name.split(".")[1] for found in names.values() for name in found or () if ".k8s_" in name})
        return [line(time.time(), "master", f"synced modules of the formula: {', '.join(fresh)}")] if fresh else []

    def _progress(self, node: str, said: Any, now: float) -> list[str]:
        """Take the progress of a component. Nodes of other clusters, unknown components and jobs of others are ignored."""
        if node not in self.data["nodes"] or not isinstance(said, dict) or not _is_component(said.get("component")):
            return []
        if said.get("job") and str(said["job"]) not in self.jobs.own:
            return []
        component = str(said["component"])
        if said.get("step") != ROOM:
            row = self._row(node, component, anew="result" not in said)
            row |= {key: _fact(key, said[key]) for key in FACTS if said.get(key) is not None}
            if "result" in said and (node, component) in self.switched:  # it knows only of its own part
                self.switched.discard((node, component))
                row["away_s"] = None
        if len(self.data["progress"]) < TOLD:
            self.data["progress"].append({
                "after_s": self._after(now), "node": node, "component": component, "step": word(said.get("step")),
                "said": str(said.get("said") or "")[:TOLD_SIGNS],
                "ok": said["result"] in GOOD if "result" in said else True if "seconds" in said else None,
            })  # fmt: skip
        self.heard = f"{word(said.get('step'))} of {component} on {node}"
        return [line(now, node, f"{component:<23}  {word(said.get('step')):<8}  {flat(said.get('said'))[:MOST_SAID]}")]

    def _after(self, now: float) -> float:
        """Return the seconds since the rollout began."""
        return round(max(0.0, now - epoch(self.data["started"])), 1)

    def _row(self, node: str, component: str, anew: bool = False) -> TableRow:
        """Return the last row of a component; with ``anew``, if that change has ended, a row for the next one."""
        for row in reversed(self.data["rows"]):
            if (row["node"], row["component"]) == (node, component):
                if anew and row["result"]:
                    break
                return row
        row = {"node": node, "component": component, **dict.fromkeys(FACTS), "changes": {}}
        if len(self.data["rows"]) < MOST_ROWS:
            self.data["rows"].append(row)
        return row

    def _step_starts(self, data: dict[str, Any], now: float) -> list[str]:
        """The orchestration turns to minions, or announces one of its jobs."""
        if data.get("type") == JOB:
            self.jobs.own.add(str(data["jid"]))
            return []
        name, nodes = str(data.get("name")), words_of(data.get("tgt"))
        self.data["nodes"] += [node for node in nodes if node not in self.data["nodes"]]
        if data.get("type") != "function":
            self.running[name] = now
        self.asking |= {name} if data.get("type") == "question" else set()
        if data.get("type") == "state":
            self.applied[name] = _about(((data.get("args") or {}).get("arg") or [""])[0])
        return [line(now, "master", f"{name}: starts" + (f" on {', '.join(nodes)}" if len(nodes) > 1 else ""))]

    def step_ended(self, state: Any, now: float) -> list[str]:
        """Take the answer of one state of the orchestration; return a line, or none if nothing was done."""
        if not isinstance(state, dict) or str(state.get("comment")).startswith(IN_PARALLEL):
            return []
        name, result = _name(state), state.get("result")
        if name == END or (result and state.get("__state_ran__") is False):  # that one is for a failure that did not come
            return []
        known = name in self.data["not_started"] or any(step["name"] == name for step in self.data["steps"])
        if known and name not in self.running:  # a rotation takes the steps of a rollout again
            return []
        if _is_left_out(state):
            self.data["not_started"].append(name)
            return []
        since, self.heard = self.running.pop(name, None), name
        on_minions = since is not None and name not in self.asking
        answers, unknown, self.unknown = _answers(state), sorted(self.unknown), set()
        seconds = round(float(state.get("duration") or 0) / 1000, 1)
        after_s = self._after(now - seconds if since is None else since)
        self.data["steps"].append(
            {"name": name, "seconds": seconds, "result": result, "nodes": sorted(answers), "after_s": after_s}
        )
        for node, states in (answers or {"master": {name: state}}).items():
            self._states(node, states)
            self._others(node, states)
        if state.get("halt"):
            self.halt = state["halt"]
        elif result is False:
            self._failures(name, state, answers)
        if self.data["test"] and not answers:
            self._unknown("master", {name: state})
        what = _outcome(result, answers, unknown) if on_minions or answers else _sentence(state, result)
        warnings = [str(one).strip() for one in state.get("warnings") or ()]
        if state.get("halt"):
            what = self.halt
            self.data["warnings"] += [str(state["comment"])] if self.halt == "paused" else []
        self.data["warnings"] += [one for one in warnings if one not in self.data["warnings"]]
        if state.get("pending"):
            self.data["pending"] = flat(state["pending"])
        firsts = [flat(one.partition("\n")[0]) for one in warnings]  # commands below are for the end
        return [line(now, "master", f"{name}: {what} ({seconds} s)"), *(line(now, "master", one) for one in firsts)]

    def _states(self, node: str, states: Any) -> None:
        """Take what a node's component states say, for those that did not tell it themselves."""
        for key, state in states.items() if isinstance(states, dict) else ():
            if not key.startswith(COMPONENT) or not isinstance(state, dict):
                continue
            found, result, component = state.get("changes"), state.get("result"), str(state.get("name"))
            if key.endswith(SWITCHED):
                self.switched |= {(node, component)} if found else set()
                continue
            changes = found if isinstance(found, dict) else {}
            if not _is_component(component):
                continue
            told = [row for row in self.data["rows"] if (row["node"], row["component"]) == (node, component)]
            if _is_left_out(state) or not (changes or told):
                continue
            row = self._row(node, component)
            row["changes"] = row["changes"] or changes
            if row["result"]:
                continue
            row["process"] = row["process"] or changes.get("process") and word(changes["process"])
            done, would = ("removed", "be removed") if key.endswith(REMOVED) else ("new serving", row["process"] or "change")
            row["result"] = {True: done, None: f"would {would}"}.get(result, "failed")

    def _others(self, node: str, states: Any) -> None:
        """Take the sentence of each state that changed, or would change, something else than a component."""
        for key, state in states.items() if isinstance(states, dict) else ():
            if key.startswith(COMPONENT) or not isinstance(state, dict) or state.get("result") is False:
                continue
            told = _told(node, state, state.get("comment"), key)
            if state.get("changes"):
                self.data["others"] += [told] if told not in self.data["others"] else []

    def _unknown(self, node: str, states: Any) -> None:
        """
        Take of a test run's states what they cannot know: each a sentence, and of a component a row. A component says itself what
        the files change that the master would make.
        """
        if isinstance(states, dict) and any(key.startswith(COMPONENT) for key in states):
            self.data["rows"] = [row for row in self.data["rows"] if (row["node"], row["component"]) != (node, "certificates")]
        for key, state in states.items() if isinstance(states, dict) else ():
            if not isinstance(state, dict) or state.get("result") is False:
                continue
            for other in filter(self.data["nodes"].__contains__, _to_be_made(state)):
                self._row(other, "certificates")["result"] = UNKNOWN
            said, component = str(state.get("comment")).strip(), key.startswith(COMPONENT)
            pending = component and state.get("result", True) is None
            if state.get("changes") or not (pending or said.lower().startswith(UNKNOWN)):
                continue
            self.unknown |= {node} - {"master"}
            if component or node == "master":
                self._row(node, word(state.get("name")) if component else "all")["result"] = UNKNOWN
            told = _told(node, state, said, key)
            self.data["unknown"] += [told] if told not in self.data["unknown"] else []

    def _failures(self, name: str, state: State, answers: dict[str, Any]) -> None:
        """Keep the sentence of each state that failed by its own fault; of a step without one, its own."""
        found: list[Told] = []
        step = {**state, "__sls__": self.applied.get(name) or state.get("__sls__")}
        for node, states in answers.items():
            if isinstance(states, dict):
                failed = {key: one for key, one in states.items() if isinstance(one, dict) and one.get("result") is False}
                found += [_told(node, one, one.get("comment"), key) for key, one in failed.items() if not _is_left_out(one)]
            elif isinstance(states, (list, tuple)):
                found.append(_told(node, step, "\n".join(map(str, states))))
            elif states is False or states is None or "did not return" in str(states):
                found.append(_told(node, step, SILENT))
            elif isinstance(states, str):
                found.append(_told(node, step, states))
        said = str(state.get("comment") or "")
        if not found and not any(failure["said"] in said for failure in self.data["failures"]):
            found.append(_told("master", step, said))
        self.data["failures"] += [{**one, "said": one["said"] or NO_REASON} for one in found]

    def still(self, now: float) -> list[str]:
        """Return a line that tells what is being waited for."""
        steps = [f"{name} (for {now - since:.0f} s)" for name, since in self.running.items()]
        if steps:
            what = f"waiting for {', '.join(steps)}"
        elif work := self.jobs.at_work():
            what = f"still {work} (for {now - self.jobs.since:.0f} s{self.jobs.done})"
        else:
            what = f"the master is still at work (last: {self.heard})" if self.heard else "still preparing the steps"
        return [line(now, "master", what + self.jobs.owed())]

    def awaited(self) -> str:
        """Return the same for somebody who asks later, at a time that nobody knows yet."""
        steps = [f"{name} (since {clock(since)})" for name, since in self.running.items()]
        work = [f"{self.jobs.at_work()} (since {clock(self.jobs.since)})"] if self.jobs.at_work() and not steps else []
        return ", ".join(steps + work) + self.jobs.owed()

    def end(self, answer: dict[str, Any], stopped: bool = False, now: float | None = None) -> list[str]:
        """Take the orchestration's own answer: ``states``, or ``error`` (str) if there is none; return lines."""
        now, states, lines = now or time.time(), answer.get("states"), []
        if isinstance(states, dict):
            for state in sorted(states.values(), key=lambda one: one.get("__run_num__", 0)):
                found = self.step_ended(state, now)  # what the bus did not tell, such as the end of parallel steps
                lines += found if state.get("result") is False else []
        else:
            said = answer.get("error") or "\n".join(map(str, states if isinstance(states, list) else [states]))
            self.data["failures"].append(_told("master", {"__id__": "the orchestration"}, said or NO_REASON))
        if stopped and isinstance(states, dict) and len(states) < self.total:
            result = "stopped"
        elif self.halt and not self.data["failures"]:
            result = self.halt
        else:
            result = "failed" if answer.get("retcode") or self.data["failures"] or not isinstance(states, dict) else "ok"
        if result == "stopped" and self.data["failures"]:  # the last step failed: running it again does not help
            result = "failed"
        seconds = round(now - epoch(self.data["started"]), 1)
        self.data |= {"result": result, "retcode": RETCODES[result], "seconds": seconds}
        return lines


def _name(state: State) -> str:
    return word(state.get("__id__") or state.get("name"))


def _told(node: str, state: State, said: object, key: str = "") -> Told:
    """Return what a state said; ``key`` is Salt's name of it, as far as that is known."""
    part = word(state.get("name")) if key.startswith(COMPONENT) else _about(state.get("__sls__")) or _name(state)
    return {"node": node, "state": _name(state), "part": part, "said": str(said or "").strip()}


def _about(sls: object) -> str:
    """Return what an SLS, or several joined by commas, is about; "" for none."""
    names = [one.rpartition(".")[2] for one in str(sls or "").split(",")]
    return word(", ".join(PARTS.get(name, name.replace("_", " ")) for name in names))


def _is_component(name: object) -> bool:
    """Tell whether this is a component, or several of a rehearsal."""
    return isinstance(name, str) and set(name.split(", ")) <= {*ORDER}


def _fact(key: str, value: object) -> object:
    """Return what a minion tells of a row of the table in the form that it has to have."""
    if key in ("from", "to"):
        return (
            {name: word(value[name]) for name in ("release", "generation") if value.get(name)}
            if isinstance(value, dict)
            else None
        )
    if key in ("seconds", "away_s"):
        return value if isinstance(value, (int, float)) else None
    return word(value)


def _is_left_out(state: State) -> bool:
    """Tell whether a state was not run because one that it requires had failed."""
    return state.get("result") is False and state.get("__state_ran__") is False


def _answers(state: State) -> dict[str, Any]:
    """Return {minion: its answer} of a state of the orchestration that ran something on minions."""
    found = (state.get("changes") or {}).get("ret")
    return found if isinstance(found, dict) else {}


def _to_be_made(state: State) -> list[str]:
    """Return the minions of whose files (those in a share, DIRECTORY/hosts/MINION/KEY/NAME) some would be made on the master."""
    changes = state.get("changes")
    if not isinstance(changes, dict):
        return []
    made = [path for path, change in changes.items() if not (isinstance(change, dict) and change.get("new") == "removed")]
    found = [path.split("/hosts/")[-1].split("/") for path in made if "/hosts/" in path]
    return sorted({parts[0] for parts in found if len(parts) == 3})


def _outcome(result: bool | None, answers: dict[str, Any], unknown: Sequence[str] = ()) -> str:
    if result is False:
        failed = [node for node, states in answers.items() if not _passed(states)]
        return f"FAILED{' on ' + ', '.join(sorted(failed)) if failed else ''}"
    if not answers:
        return f"{UNKNOWN} on {', '.join(unknown)}" if unknown else "ended, nothing to change"
    return f"{'would change' if result is None else 'ended, changed'} {', '.join(sorted(answers))}"


def _passed(states: object) -> bool:
    return isinstance(states, dict) and all(one.get("result") is not False for one in states.values() if isinstance(one, dict))


def _sentence(state: State, result: bool | None) -> str:
    text = flat(state.get("comment"))
    if result is not False:
        return text
    if text.endswith(CONFIRM):
        return "not yet, it is asked at the end"
    text = text if len(text) <= 100 else f"{text[:97]}..."  # whole at the end of the rollout
    return f"FAILED: {text or NO_REASON}"


def line(now: float, who: str, said: str) -> str:
    return f"{clock(now)}  {who:<12}  {said}"


def clock(now: float) -> str:
    return f"{datetime.datetime.fromtimestamp(now, datetime.timezone.utc):%H:%M:%S}"


def flat(text: object) -> str:
    return " ".join(str(text).split())


def word(said: object) -> str:
    """Return what somebody said as a part of one line."""
    return flat(said)[:LONGEST]


def words_of(target: object) -> list[str]:
    return [str(one) for one in target] if isinstance(target, (list, tuple)) else str(target or "").split(",")


def utc(seconds: float) -> str:
    return datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc).isoformat(timespec="seconds").replace("+00:00", "Z")


def epoch(text: str) -> float:
    return datetime.datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp()
