"""This module finds the settings of Salt with which the formula cannot work."""

import fnmatch
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any

Options = Mapping[str, Any]
Matcher = Callable[[str], bool]

DELIMITERS = {
    "block_start_string": "{%",
    "block_end_string": "%}",
    "variable_start_string": "{{",
    "variable_end_string": "}}",
    "comment_start_string": "{#",
    "comment_end_string": "#}",
}
# A prefix that begins with one of these matches nothing in the formula's SLS.
SAFE_PREFIXES = {"line_statement_prefix": ("%", "@", "$", "##"), "line_comment_prefix": ("%", "@", "$", "#")}
RENDERERS = ("jinja", "yaml")
REQUISITES = ("require", "require_any", "require_in", "watch", "watch_in", "onchanges")
# The execution modules and states that a controller needs, from Salt and from the formula.
SALT_MODULES = (
    *("cmd", "config", "cp", "event", "file", "group", "match", "network"),
    *("saltutil", "service", "state", "test", "user"),
)
SALT_STATES = ("file", "group", "pkg", "saltutil", "service", "test", "user")
SALT_STATE_FUNCTIONS = (
    *("file.absent", "file.directory", "file.managed", "group.present", "pkg.installed"),
    *("service.dead", "service.masked", "service.running", "user.present"),
)
MODULES = ("k8s_config", "k8s_controller", "k8s_formula", "k8s_salt")
STATES = (
    *("k8s_binary", "k8s_component", "k8s_encryption", "k8s_endpoint", "k8s_etcd"),
    *("k8s_health", "k8s_object", "k8s_preflight", "k8s_rclone", "k8s_rehearsal", "k8s_sls"),
)
MODULE_FILES = ("cmdmod", "groupadd", "systemd_service", "useradd")  # disable_modules takes the name of the file
EXECUTORS = ("docker", "splay", "sudo", "transactional_update")
# One file of each kind that minions fetch.
FILES = (
    "_modules/k8s_config.py",
    "_states/k8s_component.py",
    "_utils/k8s_core/__init__.py",
    "kubernetes_controller/defaults.yaml",
    "kubernetes_controller/files/endpoint/haproxy.conf",
    "kubernetes_controller/files/endpoint/kubernetes-haproxy.service",
    "kubernetes_controller/init.sls",
    "kubernetes_controller/map.jinja",
)
DEFAULT_EVENT_SIZE = 1048576


def errors(opts: Options, is_master: bool = False, matches: Matcher | None = None) -> list[str]:
    """
    Return a sentence for each setting with which the formula cannot work: its name, its value and the way out.

    ``matches`` tells whether a compound target matches this minion. Without it, no ``global_state_conditions`` count as met.
    """
    if is_master:
        return [*_jinja(opts), *_renderers(opts), *_ignored_files(opts), *_master(opts)]
    # In a state run, the master's Jinja settings replace those of its minions.
    local = [*_jinja(opts), *_ignored_files(opts)] if opts.get("file_client") == "local" else []
    return [*local, *_renderers(opts), *unsafe(opts, matches), *_modules(opts), *_jobs(opts)]


def unsafe(opts: Options, matches: Matcher | None = None) -> list[str]:
    """Return those ``errors`` with which a state run would skip a safety check instead of failing."""
    messages = []
    if disabled := [name for name in _as_list(opts.get("disabled_requisites")) if name in REQUISITES]:
        messages.append(
            f"disabled_requisites has {', '.join(disabled)}, so states would run before their checks pass. Remove that."
        )
    for state, conditions in (opts.get("global_state_conditions") or {}).items():
        is_used = state in ("*", *SALT_STATES, *SALT_STATE_FUNCTIONS) or state.partition(".")[0] in STATES
        if is_used and conditions and not (matches and any(map(matches, _as_list(conditions)))):
            messages.append(
                f"global_state_conditions:{state} is {conditions!r}, so Salt would skip states of the formula here. "
                "Add a condition that this machine meets."
            )
    return messages


def _jinja(opts: Options) -> Iterator[str]:
    for key, value in (opts.get("jinja_sls_env") or {}).items():
        name = key.lower()
        if value != DELIMITERS.get(name, value) or (value and not str(value).startswith(SAFE_PREFIXES.get(name, ""))):
            yield f"jinja_sls_env:{key} is {value!r}, which changes the syntax of the formula's SLS. Remove it."


def _renderers(opts: Options) -> Iterator[str]:
    yield from _whitelist("renderer_whitelist", opts.get("renderer_whitelist") or None, RENDERERS)
    yield from _blacklist("renderer_blacklist", opts.get("renderer_blacklist"), RENDERERS)


def _ignored_files(opts: Options) -> Iterator[str]:
    for setting, is_ignored in (("file_ignore_regex", _regex_matches), ("file_ignore_glob", fnmatch.fnmatch)):
        for pattern in _as_list(opts.get(setting)):
            # Salt matches the relative path when it lists files, and the absolute one when it serves them.
            if hidden := [path for path in FILES if is_ignored(path, pattern) or is_ignored(f"/{path}", pattern)]:
                yield f"{setting} has {pattern!r}, which hides the formula's {hidden[0]}. Narrow that pattern."


def _master(opts: Options) -> Iterator[str]:
    yield from _blacklist("exclude_ext_pillar", opts.get("exclude_ext_pillar"), ("file_tree",))
    if opts.get("pillar_cache") and (seconds := opts.get("memcache_expire_seconds")):
        yield (
            f"memcache_expire_seconds is {seconds} and pillar_cache is True, so each process of the master keeps pillars in its "
            "memory, where no command can replace an outdated one. Remove one of the two, and restart the master."
        )
    if (size := opts.get("max_event_size", DEFAULT_EVENT_SIZE)) < DEFAULT_EVENT_SIZE:
        yield f"max_event_size is {size}, so Salt may truncate controllers' responses. Set it to {DEFAULT_EVENT_SIZE} or more."


def _modules(opts: Options) -> Iterator[str]:
    allowed, denied = opts.get("extmod_whitelist") or {}, opts.get("extmod_blacklist") or {}
    if "utils" in allowed:
        yield f"extmod_whitelist:utils is {allowed['utils']}, but the formula needs every file of k8s_core. Remove that key."
    core = tuple(name for name in _as_list(denied.get("utils")) if name.startswith("k8s_core."))
    yield from _blacklist("extmod_blacklist:utils", core, core)
    for kind, names in (("modules", MODULES), ("states", STATES)):
        yield from _whitelist(f"extmod_whitelist:{kind}", allowed.get(kind), names)
        yield from _blacklist(f"extmod_blacklist:{kind}", denied.get(kind), names)
    yield from _whitelist("whitelist_modules", opts.get("whitelist_modules") or None, SALT_MODULES + MODULES)
    yield from _whitelist("whitelist_state_modules", opts.get("whitelist_state_modules") or None, SALT_STATES + STATES)
    yield from _blacklist("disable_modules", opts.get("disable_modules"), SALT_MODULES + MODULES + MODULE_FILES)
    yield from _blacklist("disable_states", opts.get("disable_states"), SALT_STATES + STATES)
    if (provider := (opts.get("providers") or {}).get("service", "systemd")) not in ("systemd", "systemd_service"):
        yield f"providers:service is {provider}, but the formula's services are systemd units. Remove it."


def _jobs(opts: Options) -> Iterator[str]:
    if opts.get("sudo_user"):
        yield f"sudo_user is {opts['sudo_user']}, which puts the arguments of jobs on a command line. Run the minion as root."
    elif opts.get("user", "root") != "root":
        yield f"user is {opts['user']}, but the formula manages accounts and systemd units. Run the minion as root."
    if executors := [name for name in _as_list(opts.get("module_executors")) if name in EXECUTORS]:
        yield f"module_executors has {', '.join(executors)}, which delays jobs or runs them elsewhere. Remove that."
    if opts.get("process_count_max") == 1:
        yield "process_count_max is 1, so the minion cannot tell the master that a job still runs. Set it to 2 or more."
    if opts.get("state_data") == "terse":
        yield "state_data is terse, which drops the results of checks that passed. Remove it."
    if opts.get("file_client") == "remote" and opts.get("pillar_cache"):
        yield "pillar_cache is True, so the minion compiles a pillar of its own instead of asking the master. Remove it there."
    if opts.get("file_client") == "local" and opts.get("use_master_when_local"):
        yield "file_client is local, so the minion does not use the formula of its master. Set it to remote."


def _whitelist(setting: str, value: Any, required: tuple[str, ...]) -> Iterator[str]:
    if value is not None and (missing := [name for name in required if name not in value]):
        yield f"{setting} is {value}, but the formula also needs {', '.join(missing)}. Add that."


def _blacklist(setting: str, value: Any, required: tuple[str, ...]) -> Iterator[str]:
    if denied := [name for name in _as_list(value) if name in required]:
        yield f"{setting} has {', '.join(denied)}, which the formula needs. Remove that."


def _regex_matches(path: str, pattern: str) -> bool:
    return bool(re.search(pattern, path))


def _as_list(value: Any) -> list[str]:
    return [value] if isinstance(value, str) else list(value or ())
