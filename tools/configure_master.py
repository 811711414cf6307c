"""
Add the formula to a salt-master: one file in master.d, and the formula's directories. The master keeps its own settings.
It also creates the private key of the backups, and schedules renewals, backups and drills.
"""

import argparse
import contextlib
import copy
import fnmatch
import glob
import importlib
import logging
import os
import pwd
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from types import ModuleType
from typing import Any

import salt.config
import salt.exceptions
import salt.utils.gitfs
import yaml

HOME = "/srv/kubernetes_controller"
TRANSFERS = f"{HOME}/.transfers"  # a file root that the master can write to, for sending snapshots to controllers
IDENTITY = f"{HOME}/backup.key"
DIRECTORIES = (HOME, f"{HOME}/pki", f"{HOME}/backups", TRANSFERS, "/var/log/kubernetes_controller")
FILE = "zz_kubernetes_controller.conf"  # sorts last, so that the master's own entries come first
DEFAULTS = "kubernetes_controller/defaults.yaml"
SYSTEMD = "/run/systemd/system"
TASKS = {"renewal": "renewal", "backup": "master-backup", "drill": "drill"}  # by option
HEADER = """\
# Written by tools/configure-master of kubernetes_controller, which replaces this file when it runs again.
# Salt joins the lists of all files in this directory, but they hide those of its main file and its defaults. So this file
# repeats such entries. If you change one of its keys in the main file, run configure-master again.
"""

Settings = dict[str, Any]


class Refused(Exception):
    """The master cannot be configured."""


class Master:
    """The configuration files of a master."""

    def __init__(self, directory: Path) -> None:
        self.main = directory / "master"
        if not directory.is_dir():
            raise Refused(f"--config-dir: no salt-master is configured in {directory}: there is no such directory.")
        with self._reading([str(self.main)]):
            self._main_settings = salt.config.load_config(str(self.main), env_var="", default_path="")
        require_paths("include", self._main_settings.get("include") or None)
        self._pattern = f"{directory / str(self._main_settings.get('default_include', 'master.d/*.conf'))}"
        self.file = Path(self._pattern).with_name(FILE)
        if not fnmatch.fnmatch(str(self.file), self._pattern):
            raise Refused(f"default_include: the master would not read {FILE}. Set it to a pattern such as master.d/*.conf.")

    def own_settings(self) -> Settings:
        """Return what the formula's file has now; {} if it is missing or damaged, because it is then written anew."""
        with contextlib.suppress(FileNotFoundError, yaml.YAMLError):
            own = yaml.safe_load(self.file.read_bytes())
            return own if isinstance(own, dict) else {}
        return {}

    def minion_id(self) -> str:
        """Return the ID by which the pillar's top.sls matches the master."""
        return str(salt.config.master_config(str(self.main), env_var="")["id"])

    def settings(self, own: Settings) -> Settings:
        """Return what the files would set, in Salt's order of precedence, if the formula's file had ``own``."""
        with tempfile.NamedTemporaryFile("w") as draft:
            yaml.safe_dump(own, draft)
            draft.flush()
            paths = [
                draft.name if path == str(self.file) else path for path in sorted({*glob.glob(self._pattern), str(self.file)})
            ]
            with self._reading([*paths, *as_list(self._main_settings.get("include") or None)]):
                drop_ins, includes = (
                    salt.config.include_config(files, str(self.main), verbose=False, exit_on_config_errors=True)
                    for files in (paths, self._main_settings.get("include"))
                )
        return {**self._main_settings, **drop_ins, **includes}

    @contextlib.contextmanager
    def _reading(self, patterns: list[str]) -> Iterator[None]:
        """Turn the errors that Salt's reader does not handle into refusals. Its own exceptions name no file."""
        try:
            yield
        except UnicodeDecodeError:
            paths = [path for pattern in patterns for path in sorted(glob.glob(str(self.main.parent / pattern)))]
            place = next(undecodable(paths), f"A file that the configuration in {self.main.parent} includes")
            raise Refused(f"{place} is not UTF-8, so Salt cannot read it. Convert the file, for example with iconv.") from None
        except (AttributeError, RecursionError, TypeError, ValueError) as exc:  # their texts may have values
            raise Refused(
                f"Salt cannot read the configuration in {self.main.parent} ({type(exc).__name__}). Check that each `include` "
                "names other files, and that `schedule` is a dictionary."
            ) from None


def undecodable(paths: list[str]) -> Iterator[str]:
    """Yield path and line for each file that is not UTF-8."""
    for path in filter(os.path.isfile, paths):
        try:
            Path(path).read_bytes().decode()
        except UnicodeDecodeError as exc:
            yield f"{path}: line {len(exc.object[: exc.start + 1].splitlines())}"


def require_paths(key: str, value: Any) -> None:
    if not all(isinstance(path, str) for path in as_list(value)):
        raise Refused(f"{key}: the master's setting must be a list of paths.")


def union(first: Any, second: Any) -> Any:
    """Join dictionaries by key, and lists by appending what is new."""
    if isinstance(second, Mapping):
        first = first or {}
        return {**first, **{key: union(first.get(key), value) for key, value in second.items()}}
    if isinstance(second, list):
        return [*as_list(first), *(item for item in second if item not in as_list(first))]
    return second


def as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [] if value in (None, {}, "") else [value]


def formula_root() -> Path:
    """Return the file root that has the formula. spm installs this tool beside the states; a clone has it one level up."""
    parent = Path(__file__).resolve().parents[1]
    return parent.parent if (parent / "defaults.yaml").exists() else parent


def core(name: str) -> ModuleType:
    """Import a module of the formula that this tool belongs to."""
    if (path := str(formula_root() / "_utils")) not in sys.path:
        sys.path.insert(0, path)
    return importlib.import_module(f"k8s_core.{name}")


def required(site: Settings, gitfs: str | None, ref: str | None) -> Settings:
    """Return the entries that the formula needs. ``site`` has the master's settings without the formula's file."""
    saltenv, root, roots = site.get("saltenv") or site.get("environment") or "base", formula_root(), site["file_roots"] or {}
    if isinstance(saltenv, (list, Mapping)):
        raise Refused("saltenv: the master's setting must be the name of one environment.")
    require_paths("file_roots:__env__", roots.get("__env__"))
    # An environment that gets an entry of its own no longer uses that of __env__.
    paths = as_list(roots.get(saltenv)) or [path.replace("__env__", str(saltenv)) for path in as_list(roots.get("__env__"))]
    require_paths(f"file_roots:{saltenv}", paths)
    for path in paths:
        if Path(path, DEFAULTS).exists() and (gitfs or not root.samefile(path)):
            raise Refused(f"file_roots: {path} has another copy of the formula, which would hide this one. Remove that first.")
    settings: Settings = {
        "fileserver_backend": ["roots"],
        "file_roots": {saltenv: [*paths, TRANSFERS]},
        "ext_pillar": [{"file_tree": {"root_dir": f"{HOME}/pki", "follow_dir_links": False, "keep_newline": True}}],
    }
    if gitfs:
        return dict(union(settings, remote(site, gitfs, saltenv, ref)))
    local: Settings = {"file_roots": {saltenv: [str(root)]}, "runner_dirs": [str(root / "_runners")]}
    if (root / ".git").is_dir():
        local["file_ignore_regex"] = [r"(^|/)\.git/"]
    return dict(union(settings, local))


def remote(site: Settings, url: str, saltenv: str, ref: str | None) -> Settings:
    """Return the entries for gitfs. A remote that Salt cannot use would stop its whole file server."""
    if not salt.utils.gitfs.GitFS.validate_remote(url):
        raise Refused("--gitfs: Salt takes a URL that begins with https://, http://, ssh:// or file://, or USER@HOST:PATH.")
    if any(url in as_list(entry) or isinstance(entry, Mapping) and url in entry for entry in as_list(site["gitfs_remotes"])):
        raise Refused("gitfs_remotes: the master has this URL already. Remove your entry first.")
    # Without the mapping, the repository's branches and tags do not become environments of the master.
    options: Settings = {"disable_saltenv_mapping": True, "root": "", "mountpoint": ""}
    if saltenv == "base" and not site["gitfs_saltenv"]:  # Salt warns in every command if saltenv names base
        options["base"] = ref
    else:
        options["saltenv"] = [{saltenv: [{"ref": ref}]}]
    if "gitfs_depth" in site:  # a shallow fetch has only the newest commits
        options["depth"] = 0
    return {
        "fileserver_backend": [] if "git" in as_list(site["fileserver_backend"]) else ["gitfs"],
        "gitfs_remotes": [{url: [{key: value} for key, value in options.items()]}],
    }


def is_branch(ref: str) -> bool:
    """Tell whether a name is a branch in the clone that has this tool."""
    command = ["git", "-C", str(formula_root()), "show-ref", "--quiet", "--", f"refs/heads/{ref}", f"refs/remotes/origin/{ref}"]
    return (formula_root() / ".git").exists() and subprocess.run(command, check=False).returncode == 0  # noqa: S603


def missing(whole: Any, part: Any) -> Any:
    """Return the entries of ``part`` that ``whole`` lacks."""
    if isinstance(part, Mapping):
        rest = {key: missing((whole or {}).get(key), value) for key, value in part.items()}
        return {key: value for key, value in rest.items() if value}
    return [item for item in as_list(part) if item not in as_list(whole)]


def plan(master: Master, gitfs: str | None = None, ref: str | None = None) -> tuple[Settings, list[str]]:
    """Return the content of the formula's file, and the keys for which it has to repeat the master's own entries."""
    site = master.settings({})
    before = {**copy.deepcopy(salt.config.DEFAULT_MASTER_OPTS), **site}  # the copy has plain lists
    if "roots" not in as_list(before["fileserver_backend"]) and "file_roots" not in site:
        before["file_roots"] = {}  # the default ones are not served, and must not begin to be
    additions = missing(before, required(before, gitfs, ref))
    if "file_recv" not in site:
        additions["file_recv"] = True
    goal = {key: union(before.get(key), value) for key, value in additions.items()}

    def incomplete(own: Settings) -> list[str]:
        return list(missing(master.settings(own), goal))

    repeated = incomplete(additions)
    own = {**additions, **{key: goal[key] for key in repeated}}
    if hidden := incomplete(own):
        entries = yaml.safe_dump({key: additions[key] for key in hidden}, sort_keys=False)
        raise Refused(f"Another file overrides {master.file}. Add these entries there, and run this again:\n\n{entries}")
    return own, [key for key in repeated if key in site]


def configure(master: Master, gitfs: str | None, ref: str | None, dry_run: bool) -> None:
    """Write the formula's file, and create its directories. Without ``gitfs``, a master that uses gitfs keeps its remote."""
    site = master.settings({})
    if not gitfs and (source := core("master.state.gitfs").source(master.own_settings())):
        gitfs, ref = source
    for key in ("file_roots", "pillar_roots"):
        if not isinstance(site.get(key) or {}, Mapping):
            raise Refused(f"{key}: the master's setting must be a dictionary of environments, such as base.")
    user = account(site, dry_run)
    defaults = formula_root() / DEFAULTS
    if not gitfs and not os.geteuid() and not can_read(user, defaults):
        raise Refused(
            f"The user {user.pw_name} cannot read {defaults}. Run `chmod -R a+rX {shlex.quote(str(formula_root()))}`, or move it."
        )
    own, repeated = plan(master, gitfs, ref)
    text = HEADER + yaml.safe_dump(own, sort_keys=False)
    pillar_root = as_list((site.get("pillar_roots") or {"base": ["/srv/pillar"]}).get("base"))[:1]
    require_paths("pillar_roots:base", pillar_root)
    for directory in (
        Path(name) for name in (*DIRECTORIES, *pillar_root) if not os.path.exists(name) and not glob.has_magic(name)
    ):
        print(f"{'Would create' if dry_run else 'Created'} {directory}")
        if not dry_run:
            create_directory(directory, user)
    if master.file.exists() and master.file.read_bytes() == text.encode():
        print(f"{master.file} is up to date.")
        return
    if not dry_run:
        write(master.file, text, like=master.main)
    print(f"{'Would write' if dry_run else 'Wrote'} {master.file}, which adds to: {', '.join(own)}.")
    if repeated:
        print(f"It repeats your entries of {', '.join(repeated)}. After you change them, run this again.")
    if not dry_run:
        print("Restart the master: systemctl restart salt-master")


def account(site: Settings, dry_run: bool) -> pwd.struct_passwd:
    """Return the master's user, if this process may configure its master."""
    name = site.get("user", "root")
    if not name or not isinstance(name, str):
        raise Refused("user: the master's setting must be the name of an account, such as salt. Set it, or remove the line.")
    try:
        user = pwd.getpwnam(name)
    except KeyError:
        raise Refused(f"user: the master's user, {name}, does not exist.") from None
    if os.geteuid() and not dry_run:
        raise Refused("Run this as root.")
    return user


def schedule(master: Master, options: argparse.Namespace) -> Iterator[str]:
    """Check the options now, and return an iterator that sets up the identity and the timers, and yields what it does."""
    timers, site, wanted = core("master.state.timers"), master.settings({}), {}
    user, config_dir = account(site, options.dry_run), str(master.main.parent)
    if not isinstance(site.get("schedule") or {}, Mapping):
        raise Refused("schedule: the master's setting must be a dictionary of jobs.")
    for option, task in TASKS.items():
        value = getattr(options, option)
        try:
            wanted[task] = value if value in (None, timers.OFF) else core("system.schedules").check(value)
        except ValueError as exc:
            raise Refused(f"--{option}: {exc}.") from None
    if options.identity and options.identity != IDENTITY and not is_usable(user, options.identity):
        raise Refused(f"--identity: expected the path of a file that the user {user.pw_name} can read.")  # it may be the key
    if options.timeout is not None and options.timeout < 1:
        raise Refused("--timeout: expected a number of seconds, at least 1.")
    if not all(map(shutil.which, ("age", "age-keygen"))):
        raise Refused("Backups are encrypted with age, which is not installed. Run `apt-get install age`, and then this again.")
    former = timers.settings(config_dir, {}, None, None).get("identity")
    identity = os.path.abspath(options.identity) if options.identity else former or IDENTITY
    is_new = identity == IDENTITY and not os.path.lexists(identity)
    if not is_new and not is_usable(user, identity):
        raise Refused(
            f"The user {user.pw_name} cannot read {identity}, the private key of the backups. Put your copy there, and make it "
            f"that user's. Or name another key with --identity FILE; {IDENTITY} is created if it is missing."
        )
    declared, salt_run = timers.settings(config_dir, wanted, identity, options.timeout), shutil.which("salt-run")
    if any(map(declared.get, wanted)) and not (salt_run and os.path.isdir(SYSTEMD)):
        raise Refused(
            "Scheduled tasks need salt-run in PATH, and a master that systemd runs. To start them by other means, add "
            "`--renewal off --backup off --drill off`."
        )

    def lines() -> Iterator[str]:
        if is_new:
            if not options.dry_run:
                create_identity(identity, user)
            yield f"{'Would create' if options.dry_run else 'Created'} {identity}"
            if former:
                yield f"Warning: the new key opens no earlier backup, so keep your copy of the former {former}."
        yield from timers.install(config_dir, declared, salt_run or "", options.dry_run)
        for option, task in TASKS.items():
            yield f"The {option} is scheduled: {declared[task]['schedule']}" if task in declared else f"The {option} is off."
        if former and any(wanted.values()):
            yield "The controllers' metrics show this schedule after the next `salt-run k8s_rollout.deploy`, or task."
        for name, job in (site.get("schedule") or {}).items():
            if re.search(r"k8s_rollout\.(drill|renew)|orchestrate\.(drill|renew)", str(job)):
                yield f"Remove {name!r} from the master's own schedule. With `days` or `hours`, Salt never starts it."
        for option, task in TASKS.items():
            if task in declared:
                yield from (f"Warning: --{option}: {remark}." for remark in remarks(task, declared[task]["schedule"]))
        yield f"The master's minion ID, for the pillar's top.sls: {master.minion_id()}"
        if (is_new or identity != former) and not options.dry_run:
            yield (
                f"No backup can be opened without {identity}, unless backups:recipients names other keys. Store a copy of it "
                "away from this machine and the cluster, and then run: salt-run k8s_rollout.identity stored=True"
            )

    return lines()


def is_usable(user: pwd.struct_passwd, path: str) -> bool:
    """Tell whether a path is a file that the master's user can read. Only root can find out the latter."""
    return os.path.isfile(path) and (bool(os.geteuid()) or can_read(user, Path(path)))


def create_identity(path: str, user: pwd.struct_passwd) -> None:
    """Create the private key of the backups. It appears whole or not at all, and never replaces a file."""
    directory, run = Path(path).parent, core("system.run")
    if not directory.exists():
        create_directory(directory, user)
    with tempfile.NamedTemporaryFile("w", dir=directory) as file:
        os.fchown(file.fileno(), user.pw_uid, user.pw_gid)
        file.write(run.output(run.program(["age-keygen"])))
        file.flush()
        os.fsync(file.fileno())
        os.link(file.name, path)


def create_directory(path: Path, user: pwd.struct_passwd) -> None:
    path.mkdir(mode=0o700, parents=True)
    os.chown(path, user.pw_uid, user.pw_gid)


def remarks(task: str, when: str) -> Iterator[str]:
    """Yield what is valid in the schedule of a task, but seldom intended."""
    yield from core("model.config.grammar.oncalendar").remarks(when)
    if task == "renewal":
        lifetime = yaml.safe_load((formula_root() / DEFAULTS).read_bytes())["pki"]["certificates"]["admin"]["days_valid"]
        gap, window = core("system.schedules").longest_gap_h(when) / 24, lifetime / 3
        if gap >= window:
            yield (
                f"leaves up to {gap:.0f} days between renewals, so certificates can expire. By default, the admin kubeconfig "
                f"lasts {lifetime} days, and is renewed only in the last {window:g}. Renew daily, as with --renewal 03:00"
            )


def can_read(user: pwd.struct_passwd, path: Path) -> bool:
    """Tell whether a process of this user can open a file. Not every ``test -r`` considers the user's supplementary groups."""
    groups, command = os.getgrouplist(user.pw_name, user.pw_gid), ["/bin/sh", "-c", ': <"$1"', "sh", str(path)]
    child = subprocess.run(command, user=user.pw_uid, group=user.pw_gid, extra_groups=groups, capture_output=True, check=False)  # noqa: S603
    return child.returncode == 0


def write(path: Path, text: str, like: Path) -> None:
    """Replace a file at once. It gets the owner and mode of ``like``, whose entries it may repeat, passwords included."""
    path.parent.mkdir(exist_ok=True)
    with tempfile.NamedTemporaryFile("w", dir=path.parent, delete=False) as file:
        file.write(text)
    os.chmod(file.name, like.stat().st_mode & 0o666 if like.exists() else 0o644)
    if like.exists():
        os.chown(file.name, like.stat().st_uid, like.stat().st_gid)
    os.replace(file.name, path)


def main() -> int:
    parser = argparse.ArgumentParser(prog="configure-master", description=__doc__)
    parser.add_argument("--gitfs", metavar="URL", help="serve the formula from this git repository, not from this directory")
    parser.add_argument("--ref", help="with --gitfs: the tag or commit to serve")
    parser.add_argument("--dry-run", action="store_true", help="only show what would change")
    parser.add_argument("--config-dir", type=Path, default=Path("/etc/salt"), help="default: %(default)s")
    group = parser.add_argument_group("scheduled tasks", "An option that is left out keeps its value. See docs/schedule.md.")
    group.add_argument(
        "--renewal", metavar="WHEN", help="when to renew certificates, in systemd's OnCalendar format (initially 03:00); or off"
    )
    group.add_argument("--backup", metavar="WHEN", help="when to store a backup on the master (initially 01:00); or off")
    group.add_argument("--drill", metavar="WHEN", help="when to test the newest backup in a drill (initially 04:00); or off")
    group.add_argument("--identity", metavar="FILE", help=f"the private key of the backups (initially a new {IDENTITY})")
    group.add_argument("--timeout", metavar="SECONDS", type=int, help="stop a task that takes longer (initially 7200)")
    group.add_argument("--tasks-only", action="store_true", help="leave Salt's settings as they are")
    options = parser.parse_args()
    if options.gitfs and options.tasks_only:
        parser.error("--gitfs changes Salt's settings, so it does not go with --tasks-only")
    if bool(options.gitfs) != bool(options.ref):
        parser.error("give both --gitfs and --ref, or neither")
    try:
        if options.ref and is_branch(options.ref):
            raise Refused(f"--ref: {options.ref} is a branch, so scheduled runs would use each new commit. Name a commit or tag.")
        master = Master(options.config_dir.absolute())
        scheduling = schedule(master, options)
        if not options.tasks_only:
            configure(master, options.gitfs, options.ref, options.dry_run)
        for line in scheduling:
            print(line)
    except (Refused, OSError, salt.exceptions.SaltException) as exc:
        print(f"configure-master: {exc}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    # Salt logs a file that it cannot parse, and exits.
    logging.basicConfig(format="configure-master: %(message)s", level=logging.ERROR, force=True)
    os.umask(0o022)  # the master's user must get through the directories above the new ones
    sys.exit(main())
