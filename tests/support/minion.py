"""Loads the checkout with Salt's own loader and state compiler, as a minion does, but without a daemon."""

import copy
import functools
import inspect
import itertools
import shutil
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import salt._logging
import salt.config
import salt.state
from salt.exceptions import CommandExecutionError

from k8s_core.machine.generation import build
from k8s_core.machine.preflight import suite
from k8s_core.system import deployed
from k8s_core.system.loader import JOB
from tests.support import ROOT

NUMBERS = itertools.count()
GRAINS = {"os": "Debian", "os_family": "Debian", "kernel": "Linux", "cpuarch": "x86_64", "osarch": "amd64", "init": "systemd"}
CORE_FAKES = {}  # {fake: the function of the core that it has replaced}


@functools.cache
def _served():
    """Return a directory with links to the formula. Salt walks its file root again and again, and a checkout has much else."""
    directory = tempfile.TemporaryDirectory(prefix="kc-formula-")
    for part in ("kubernetes_controller", "_modules", "_pillar", "_runners", "_states", "_utils"):
        Path(directory.name, part).symlink_to(ROOT / part)
    return directory


def fake_in_core(function, **behaviour):
    """Replace a function in the module that defines it, until the test ends. A fake may be replaced again."""
    real = CORE_FAKES.get(function, function)
    module = sys.modules[real.__module__]
    current = getattr(module, real.__name__, None)
    assert CORE_FAKES.get(current, current) is real, f"{real} is not in {module}: it is patched, or the core was imported again"
    fake = mock.create_autospec(real, **behaviour)
    CORE_FAKES[fake] = real
    setattr(module, real.__name__, fake)
    return fake


def end_core_fakes():
    while CORE_FAKES:
        _, real = CORE_FAKES.popitem()
        setattr(sys.modules[real.__module__], real.__name__, real)


def by_severity(findings):
    """Return the details of the preflight's findings: ``errors``, ``warnings`` and, if there are any, ``notes``."""
    details = {"errors": [], "warnings": []}
    for finding in findings:
        severity = "warnings" if finding.cause == "ChangeRisky" else "notes" if finding.uncertain else "errors"
        details.setdefault(severity, []).append(finding.detail)
    return details


class Minion:
    """A minion's execution modules, states and renderers, through Salt's own loader and state compiler."""

    def __init__(
        self, directory, pillar=None, name="controller-1", synced=True, test=False, file_roots=(), master=False, grains=None
    ):
        pillar = pillar or {"something": "else"}  # an empty one makes Salt ask a master
        opts = dict(salt.config.minion_config(None))
        for key in ("cachedir", "pki_dir", "sock_dir", "extension_modules", "conf_file", "log_file"):
            opts[key] = str(directory / "salt" / key)
        opts |= {
            "id": f"{name}_master" if master else name,
            "root_dir": str(directory / "salt"),
            "file_client": "local",
            "file_roots": {"base": [_served().name, *map(str, file_roots)]},
            "pillar_roots": {"base": []},
            "module_dirs": [str(ROOT / "_modules")] if synced else [],
            "states_dirs": [str(ROOT / "_states")] if synced else [],
            "utils_dirs": [str(ROOT / "_utils")] if synced else [],
            "grains": {**GRAINS, "id": name, **(grains or {})},
            "pillar": pillar,
            "saltenv": "base",
            "test": test,
        }
        if master:
            opts["__role"] = "master"
        if not synced:  # else the search for what is not there loads every module that Salt has
            opts["whitelist_modules"] = ["cp", "file", "network", "saltutil", "slsutil", "state", "test"]
        # Loaders of one process share modules, __opts__ included, unless they are called differently.
        with mock.patch("salt.loader.lazy.LOADED_BASE_NAME", f"minion_{next(NUMBERS)}"):
            self.highstate = salt.state.HighState(opts, initial_pillar=pillar)
        self.compiler = self.highstate.state
        self.modules = self.compiler.functions
        self.opts = self.compiler.opts
        self._real = []

    def run(self, function, /, *args, **kw):
        """Call a function of the core as an entry point does: the job is its first argument, or is in each component."""
        for value in (*args, *kw.values()):
            entries = (
                value.get("components", value).values() if isinstance(value, dict) else value if isinstance(value, list) else ()
            )
            for entry in (value, *entries):
                if isinstance(entry, dict) and ("name" in entry and "home" in entry or "mirror_key" in entry):
                    entry["job"] = JOB
        if next(iter(inspect.signature(function).parameters), "") == "job":
            args = (JOB, *args)
        return self.modules.run(function, *args, **kw)

    def problems(self, component):
        """Return what the preflight finds wrong with a component alone."""
        try:
            directory = self.run(build.draft, component)
        except CommandExecutionError as exc:
            return {"errors": [str(exc)], "warnings": []}
        try:
            return by_severity(self.run(suite.problems, component, directory))
        finally:
            shutil.rmtree(directory)

    def fake(self, function, side_effect=None, **kw):
        """
        Replace a function by a fake with its signature, and return the fake.

        A function of the core is replaced for all callers until the test ends. One of Salt's is given by its name, such as
        ``"cmd.run"``, and is replaced for this minion only.
        """
        if callable(function):
            return fake_in_core(function, side_effect=side_effect, **kw)
        return self._fake_in_salt(function, side_effect, **kw)

    def _fake_in_salt(self, name, side_effect, **kw):
        real = next((function for _, known, function in self._real if known == name), self.modules[name].func)
        fake = mock.create_autospec(real, side_effect=side_effect, **kw)
        fake.__module__ = real.__module__
        for loader in (self.modules, self.modules.pack["__salt__"]):
            loader[name]  # so that the loader does not put the real one there later
            self._real.append((loader, name, loader._dict[name]))
            loader._dict[name] = fake
        return fake

    def reset(self, pillar):
        """Take away fakes and what modules remember, and give the minion another pillar."""
        end_core_fakes()
        while self._real:
            loader, name, function = self._real.pop()
            loader._dict[name] = function
        self.compiler.state_con.clear()
        shutil.rmtree(f"{self.opts['root_dir']}/{deployed.DIRECTORY}", ignore_errors=True)
        self.opts["pillar"].clear()
        self.opts["pillar"].update(copy.deepcopy(pillar))
        # Salt gives each loader a view that turns into a copy when a nested value is read, and then misses every later change.
        for loader in (self.compiler.states, self.modules, self.modules.pack["__salt__"]):
            loader.pack["__pillar__"] = self.opts["pillar"]

    def state(self, function, name, test=False, **arguments):
        """Run one state as Salt's compiler does; return what an operator sees of it."""
        module, _, fun = function.partition(".")
        low = {"state": module, "fun": fun, "name": name, "order": 1, "__id__": name, "__sls__": "test", "__env__": "base"}
        for loader in (self.compiler.states, self.modules, self.modules.pack["__salt__"]):
            loader.opts["test"] = test
        ret = self.compiler.call({**low, **copy.deepcopy(arguments)})
        assert "Traceback" not in str(ret["comment"]), ret["comment"]
        told = {key: ret[key] for key in ("result", "changes", "comment")}
        return SimpleNamespace(
            **told, warnings=ret.get("warnings", []), pending=ret.get("pending"), unknown=ret.get("unknown", False)
        )

    def render(self, sls):
        """Return the text that Jinja makes of an SLS, and the data that Salt's YAML renderer makes of that."""
        path = ROOT / sls.replace(".", "/")
        path = path / "init.sls" if path.is_dir() else path.with_suffix(".sls")
        text = self.compiler.rend["jinja"](str(path), saltenv="base", sls=sls).read()
        return text, self.compiler.rend["yaml"](text, saltenv="base", sls=sls)

    def low(self, sls):
        """Return the states that an SLS and what it includes compile to, in their order, and what is wrong with them."""
        self.highstate.building_highstate = {}
        self.highstate.push_active()
        try:
            high, errors = self.highstate.render_highstate({"base": [sls]})
        finally:
            self.highstate.pop_active()
        high, more = self.compiler.reconcile_extend(high)
        errors += more + self.compiler.verify_high(high)
        high, more = self.compiler.requisite_in(high)
        if errors + more:
            return [], errors + more
        return self.compiler.compile_high_data(high)
