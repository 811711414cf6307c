"""The jobs that a run has on minions, from the events of the master's bus: what they do, and who owes an answer."""

from typing import Any

ALIVE = "saltutil.find_job"  # by which Salt itself asks whether a job still runs
STEP = "k8s_backup.step"
STEPS = {  # of a backup or a restore, that its first argument names
    "save": "making a snapshot of the data", "give": "fetching the snapshot", "take": "sending the snapshot",
    "check": "verifying the snapshot", "rehearse": "trying the snapshot", "prepare": "writing the data of the snapshot",
    "stop": "stopping all components", "replace": "exchanging the data", "start": "starting all components",
}  # fmt: skip


class Jobs:
    """The jobs of a run. There is one after another, as its steps are."""

    def __init__(self) -> None:
        self.own: set[str] = set()  # all that were announced
        self.present, self.since = "", 0.0
        self.owing: set[str] = set()  # who has not answered the present one
        self.silent: set[str] = set()  # who never answered a former one, nor any since
        self.work = ""  # what the present one does in a backup or a restore, and where
        self.done = ""  # how much of it is done

    def begins(self, jid: str, data: dict[str, Any], now: float) -> None:
        """Take what Salt tells of a new job, whoever's it is."""
        if jid not in self.own or data.get("fun") == ALIVE:
            return
        nodes, arguments = sorted(data.get("minions") or []), data.get("arg") or []
        step = STEPS.get(str(arguments[0]), "") if data.get("fun") == STEP and arguments else ""
        work, order = f"{step} on {', '.join(nodes)}" if step else "", arguments[-1] if step else {}
        self.since = self.since if work and work == self.work else now  # a snapshot travels in pieces, with a job for each
        self.done = f", {order['offset'] >> 20} MiB by now" if "offset" in order else ""
        self.silent |= self.owing
        self.present, self.work, self.owing = jid, work, {*nodes}

    def returns(self, jid: str, node: str) -> bool:
        """Take the answer of a minion; tell whether it is one to this run."""
        if jid not in self.own:
            return False
        self.silent.discard(node)
        if jid == self.present:
            self.owing.discard(node)
        return True

    def at_work(self) -> str:
        """Return what minions do now in a backup or a restore, and where; "" for nothing."""
        return self.work if self.owing else ""

    def owed(self) -> str:
        """Return who has not answered, as the end of a sentence; "" for nobody, and if ``at_work`` names them."""
        return f"; no answer yet from {', '.join(sorted(self.owing))}" if self.owing and not self.work else ""
