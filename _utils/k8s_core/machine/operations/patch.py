"""This module takes the fingerprint of the operator's own SLS on this machine. It renders them, and runs no state."""

import contextlib
import hashlib
import hmac
import os
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.model.config.node_schema import SHARE
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.nodes.patch import Fingerprint
from k8s_core.model.util.job import Job
from k8s_core.system import salt_minion

SCHEME, SALTENV = "salt://", "?saltenv="
URL = re.compile(rf"{SCHEME}[^\s'\"]+")
LowState = Mapping[str, Any]


@dataclass
class FileServer:
    """Asks the master about its files. Their URLs all name the environment."""

    job: Job
    listings: dict[str, list[str]] = field(default_factory=dict)

    def listing(self, saltenv: str) -> list[str]:
        if saltenv not in self.listings:
            self.listings[saltenv] = sorted(self.job.functions["cp.list_master"](saltenv=saltenv))
        return self.listings[saltenv]

    def files(self, url: str) -> list[str]:
        """Return the URL of a file if it exists, or the URLs of all files below a directory."""
        path, _, saltenv = url.removeprefix(SCHEME).partition(SALTENV)
        directory = f"{path.rstrip('/')}/"
        return [f"{SCHEME}{name}{SALTENV}{saltenv}" for name in self.listing(saltenv) if f"{name}/".startswith(directory)]

    def digest(self, url: str) -> str:
        """Return the digest of a file or a directory; "" if there is none."""
        hashes = {name: self.job.functions["cp.hash_file"](name) for name in self.files(url)}
        return _digest(hashes) if hashes else ""


def fingerprint(job: Job, sls: Sequence[str], known: Sequence[str]) -> Fingerprint:
    """Return the fingerprint of SLS. It also has the ``known`` files, which the SLS may no longer read on a patched machine."""
    server, pillar = FileServer(job), _operators_pillar(job)
    with _reading(job) as read:
        # With ``concurrent``, a highstate that is under way is no obstacle.
        rendered = job.functions["state.show_low_sls"](",".join(sls), concurrent=True, **salt_minion.named_environment(job))
        states = [state for state in rendered if isinstance(state, Mapping)]  # the others are errors
        for state in states:
            _render_templates(server, state)
    if states and not read:
        raise FormulaError("Salt has rendered the SLS without reading a file of its cache.")
    sources = {url for state in states for url in _sources(state)}
    # What only looks like a URL is left out, since it may have a password in it.
    files = {url: digest for url in read | sources if (digest := server.digest(url))}
    meaning: list[object] = [states, {url: files.get(url) for url in sources}]
    if any(map(_renders_later, states)):
        meaning += [files, pillar]
    key = Path(job.opts["pki_dir"], "minion.pem").read_bytes()  # so that nobody else can test a guessed password
    return {
        "files": files | {url: server.digest(url) for url in known if url not in files},
        "listing": _digest(server.listing(salt_minion.saltenv(job))),
        "pillar": _digest(pillar, key),
        "states": _digest(meaning, key) if states == rendered else "",
    }


def _operators_pillar(job: Job) -> dict[str, Any]:
    """Return the pillar without the formula's keys, which change with each new node and certificate."""
    return {key: value for key, value in salt_minion.present_pillar(job).items() if not str(key).startswith((PILLAR, SHARE))}


@contextlib.contextmanager
def _reading(job: Job) -> Iterator[set[str]]:
    """
    Collect the URLs of the master's files that this process reads from the minion's cache.

    No function of Salt tells what Jinja imports, and the name of such a file may be computed.
    """
    cache, urls, is_active = os.path.join(job.opts["cachedir"], "files", ""), set[str](), True

    def note(event: str, arguments: tuple[object, ...]) -> None:
        if is_active and event == "open" and (path := str(arguments[0])).startswith(cache) and os.path.isfile(path):
            saltenv, _, name = os.path.normpath(path.removeprefix(cache)).partition("/")
            urls.add(f"{SCHEME}{name}{SALTENV}{saltenv}")

    sys.addaudithook(note)  # Python cannot remove a hook
    try:
        yield urls
    finally:
        is_active = False


def _sources(state: LowState) -> Iterator[str]:
    """Yield the URLs in the arguments of a state. A space may be a part of a name, or come before the arguments of a script."""
    for text in _texts(state):
        for url in [text, *URL.findall(text)] if text.startswith(SCHEME) else URL.findall(text):
            yield url if SALTENV in url else f"{url}{SALTENV}{state.get('saltenv') or state['__env__']}"


def _texts(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, Mapping):
        yield from _texts([*value, *value.values()])
    elif isinstance(value, list | tuple):
        for entry in value:
            yield from _texts(entry)


def _renders_later(state: LowState) -> bool:
    """Tell whether a state renders a template or reads the pillar when it runs, so that its arguments do not show an edit."""
    return any(value and (key == "template" or str(key).endswith("_pillar")) for key, value in state.items())


def _render_templates(server: FileServer, state: LowState) -> None:
    """Render the Jinja sources of a state, only so that Salt reads what they import."""
    if state.get("template") != "jinja":
        return
    for url in (name for source in _sources(state) for name in server.files(source)):
        with contextlib.suppress(Exception):  # it may need what an earlier state installs; its imports have been read by then
            contents = server.job.functions["cp.get_file_str"](url)
            variables = state.get("context"), state.get("defaults")
            server.job.functions["file.apply_template_on_contents"](contents, "jinja", *variables, state["__env__"])


def _digest(value: object, key: bytes = b"") -> str:
    return hmac.new(key, repr(_ordered(value)).encode(), hashlib.sha256).hexdigest()[:16]


def _ordered(value: object) -> object:
    """Return a value whose ``repr`` does not depend on the order of keys."""
    if isinstance(value, Mapping):
        return {repr(key): _ordered(value[key]) for key in sorted(value, key=repr)}
    return [_ordered(entry) for entry in value] if isinstance(value, list | tuple) else value
