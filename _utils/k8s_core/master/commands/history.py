"""This module lists the runs that have changed something, from the records on the master."""

from k8s_core.errors import ConfigError, log_ignored
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.report import history, history_text, store, summary, terminal
from k8s_core.model.config.parse import clusters
from k8s_core.model.runs.record import HistoryEntry, Record
from k8s_core.system import rendering


def show(cluster: str | None, limit: int, declaration: Declaration) -> Record:
    """Print the newest ``limit`` entries of a cluster's history, oldest first. Return them, with ``has_more`` and warnings."""
    directory, warnings = _directory(cluster, declaration)
    entries, paragraphs, has_more = list[HistoryEntry](), list[str](), False
    for name in store.names(directory):
        path = store.path_of(directory, name)
        record = store.load(path)
        if "error" in record:
            warnings.append(f"{record['error']}. Its run is not listed.")
            continue
        try:
            if not history.has_changed(record):
                continue
            if has_more := len(entries) == limit:
                break
            entry = history.entry(name, record, summary.is_running(record))
            paragraphs.insert(0, history_text.paragraph(entry))
            entries.insert(0, entry)
        except store.DAMAGE as exc:
            log_ignored(exc)
            warnings.append(f"{path} cannot be read: {store.NO_RECORD}. Its run is not listed.")
    if has_more:
        paragraphs.insert(0, f"There are earlier changes. To list more than {limit}, add limit={limit * 5}.")
    if not entries:
        paragraphs.append(f"No run that has changed something is recorded in {directory}.")
    terminal.printer(declaration.opts)("\n\n".join([*paragraphs, *warnings]))
    return {"retcode": 0, "history": entries, "has_more": has_more, "warnings": warnings}


def _directory(cluster: str | None, declaration: Declaration) -> tuple[str, list[str]]:
    """Return the directory of a cluster's records, and a warning if it is only assumed."""
    directory = declaration.record_dir(cluster)
    try:
        declaration.deployed(cluster) or declaration.declared(cluster)
    except rendering.Unrendered as exc:
        if cluster and not clusters.NAME.fullmatch(cluster):
            raise
        log_ignored(exc)
        return directory, [f"The pillar does not render, so the records were read from the default directory, {directory}."]
    except ConfigError as exc:  # an invalid pillar still names the directory
        log_ignored(exc)
    return directory, []
