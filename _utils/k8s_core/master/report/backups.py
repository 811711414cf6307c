"""Renders the list of backups."""

from collections.abc import Iterator, Sequence

from k8s_core.errors import suppress
from k8s_core.master.report import terminal
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import Copy
from k8s_core.model.util import clock, grouping

HEADINGS = ("NAME", "AGE", "SIZE", "REVISION", "RELEASE", "KEYS", "PROVEN", "WHERE")


def table(copies: Sequence[Copy], now: float, cluster: str | None = None) -> str:
    """Return a table of the backups, the newest last, and the path of each location. ``cluster`` is this cluster's ID."""
    if not copies:
        return "There is no backup. Next: `salt-run k8s_rollout.backup`"
    oldest_first = sorted(copies, key=lambda copy: copy["made"])
    by_name = grouping.by_key(((copy["name"], backup.is_foreign(copy, cluster)), copy) for copy in oldest_first)
    rows = [_row(name, group, now, is_foreign) for (name, is_foreign), group in by_name.items()]
    places = {copy["location"]: copy["path"].rpartition(copy["name"])[0] for copy in copies}
    lines = [f"{name}: {path}" for name, path in places.items()]
    return "\n".join([terminal.table([HEADINGS, *rows]), "", *lines, *_identities(oldest_first)])


def _identities(copies: Sequence[Copy]) -> Iterator[str]:
    """Yield a line for each file that opens some of the backups. Notes of earlier releases name none."""
    for opened_by, names in grouping.by_key((copy["opened_by"], copy["name"]) for copy in copies if copy["opened_by"]).items():
        subject = f"{names[0]} opens" if names[0] == names[-1] else f"{names[0]} to {names[-1]} open"
        yield f"{subject} with {opened_by}."


def _row(name: str, copies: list[Copy], now: float, is_foreign: bool) -> list[str]:
    proven = max((copy["proven"] or "" for copy in copies), default="")
    keys = "yes" if all(backup.is_encrypted(copy["path"]) for copy in copies) else "yes, NOT ENCRYPTED"
    locations = ", ".join(copy["location"] for copy in copies)
    if is_foreign:
        locations += " (ANOTHER CLUSTER)"
    if any(copy["quorum"] is False for copy in copies):
        locations += " (NO QUORUM)"
    if any(copy["unreadable_note"] for copy in copies):
        locations += " (NOTE UNREADABLE)"
    return [
        name,
        _ago(copies[0]["made"], now),
        backup.size(copies[0]["size"]),
        str(next((copy["revision"] for copy in copies if copy["revision"]), "-")),
        next((copy["release"] for copy in copies if copy["release"]), "-"),
        keys if copies[0]["complete"] else "OUTDATED" if backup.is_complete(name) else "no",
        f"{_ago(proven, now)} ago" if proven else "never",
        locations,
    ]


def _ago(timestamp: str, now: float) -> str:
    with suppress(ValueError):  # the date in a file name may be invalid
        seconds = now - clock.epoch(timestamp)
        return backup.age(max(seconds, 0)) if seconds > -60 else "future"
    return "-"
