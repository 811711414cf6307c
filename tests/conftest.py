"""
Shared by the tests without nodes: a minion's loader as Salt makes it from the checkout, real keys and certificates,
and a declared cluster. No daemon runs, and servers listen on the loopback only.

Salt's loader, renderers and state compiler are real. Whatever would need a node (systemd, etcd, the API server, other minions)
is replaced with ``Minion.fake`` or monkeypatch, so these tests prove nothing about those programs: tests/system does.
"""

import collections
import copy
import functools
import gc
import http.server
import importlib
import itertools
import logging
import os
import pkgutil
import shutil
import ssl
import sys
import tempfile
import threading
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import jinja2
import pytest
import salt._logging
import salt.config
import salt.state
import salt.utils.entrypoints
import yaml

import k8s_core
from tests.support import ROOT, calls, needs

# Before anything is imported from the core. Salt's loader calls this, too, and would replace modules that tests already hold.
k8s_core.renew(ROOT / "_modules/k8s_config.py")

from k8s_core.machine.probe import host
from k8s_core.master.controllers import certificates, survey
from k8s_core.master.minions import minion_keys
from k8s_core.master.minions.formula import Formula
from k8s_core.master.minions.transport import Transport
from k8s_core.model.config.resolve import resolve as resolve_config
from k8s_core.model.config.sections import TABLE
from k8s_core.system import files as system_files
from k8s_core.system import synced
from tests.support.authority import Authority
from tests.support.minion import Minion, end_core_fakes
from tests.support.simulated import simulated_keys
from tests.support.steps import Steps

pytest.register_assert_rewrite("tests.support.nodes")  # so that a failed assertion there shows its values
salt._logging.shutdown_temp_handler()  # it would tell all that was logged once more at the end

# Salt puts an import hook of Python 2's kind there, and pytest's importlib mode asks every hook for find_spec.
sys.meta_path[:] = [finder for finder in sys.meta_path if hasattr(finder, "find_spec")]

for module in pkgutil.walk_packages([str(ROOT / "_utils/k8s_core")], "k8s_core."):
    importlib.import_module(module.name)  # one that a test imports first could bind that test's fake for good
NODES = {"controller-1": "10.8.0.101", "controller-2": "10.8.0.102", "controller-3": "10.8.0.103"}


def over(base, *layers):
    """Return ``base`` with the dictionaries ``layers`` laid over it. A controller that a layer sets to None is left out."""
    merged = copy.deepcopy(base)
    for layer in layers:
        for key, value in layer.items():
            both = isinstance(value, dict) and isinstance(merged.get(key), dict)
            merged[key] = over(merged[key], value) if both else copy.deepcopy(value)
            if both and key == "controllers":
                merged[key] = {name: address for name, address in merged[key].items() if address is not None}
    return merged


def tree(directory):
    """Return {path: (mode, uid, gid, link or content)} of all that is below ``directory``."""
    found = {}
    for path in sorted(Path(directory).rglob("*")):
        stat = path.lstat()
        content = os.readlink(path) if path.is_symlink() else path.read_bytes() if path.is_file() else None
        found[str(path)] = (oct(stat.st_mode), stat.st_uid, stat.st_gid, content)
    return found


@pytest.fixture(scope="session")
def helpers():
    return SimpleNamespace(over=over, tree=tree, root=ROOT)


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config):
    """
    Put the tests' directories in one that is this run's own: pytest closes those of all runs to other accounts. Its name is
    short, as a minion's socket is below it, and such a path has 107 characters at most.
    """
    if not config.option.basetemp:
        default = Path(tempfile.gettempdir()).resolve()
        reachable = all(path.stat().st_mode & 0o001 for path in (default, *default.parents))
        config.option.basetemp = tempfile.mkdtemp(prefix="kc-", dir=default if reachable else "/tmp")
        config.add_cleanup(functools.partial(shutil.rmtree, config.option.basetemp, ignore_errors=True))


@pytest.hookimpl(tryfirst=True)  # before xdist starts its workers
def pytest_sessionstart(session):
    paths = [Path(argument.partition("::")[0]).resolve() for argument in session.config.args]
    if not session.config.option.collectonly and (error := needs.error(paths)):
        raise pytest.UsageError(error)


def pytest_collection_finish():
    gc.freeze()  # or each full collection would go through all modules and tests


@functools.cache
def fresh_path(config):
    directory = tempfile.mkdtemp(prefix="kc-path-")
    config.add_cleanup(functools.partial(shutil.rmtree, directory, ignore_errors=True))
    return needs.fresh_path(Path(directory))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Let the quick tests and their fixtures find only the programs of a fresh machine, in whichever run they are."""
    with pytest.MonkeyPatch.context() as patch:
        if needs.is_quick(item.path):
            patch.setenv("PATH", fresh_path(item.config))
        return (yield)


@pytest.fixture(scope="session")
def tmp_path_factory(tmp_path_factory, pytestconfig):
    """Directories in which every account can write its notes: what was fetched is not run as root."""
    base, make = tmp_path_factory.getbasetemp(), tmp_path_factory.mktemp
    numbers = collections.defaultdict(itertools.count)

    def mktemp(basename, numbered=True):
        names = (f"{basename}{number}" for number in numbers[basename])  # pytest would list all earlier ones each time
        directory = make(next(name for name in names if not (base / name).exists()) if numbered else basename, numbered=False)
        directory.chmod(0o1777)
        return directory

    base.chmod(0o711)
    if hasattr(pytestconfig, "workerinput"):  # each worker of xdist has a directory in that of the run
        base.parent.chmod(0o711)
    tmp_path_factory.mktemp = mktemp
    return tmp_path_factory


@pytest.fixture(scope="session", autouse=True)
def _no_flushes():
    """No test here cuts the power, and each flush of this process would wait for the disk."""
    with mock.patch("os.fsync", lambda handle: None), mock.patch.object(system_files, "flush", lambda paths: None):
        yield


@pytest.fixture(scope="session", autouse=True)
def _read_once():
    """Salt reads the metadata of all installed packages twice a second, and most tests have the same keys."""
    entry_points = functools.cache(salt.utils.entrypoints.iter_entry_points)
    with mock.patch.object(salt.utils.entrypoints, "iter_entry_points", entry_points), simulated_keys.cached():
        yield


@pytest.fixture(autouse=True)
def _log_level(request):
    """Record debug messages only for tests that read the log. They can take longer than what they describe."""
    level = logging.NOTSET if "caplog" in request.fixturenames else logging.INFO
    if logging.root.level != level:  # setting it visits each of Salt's many loggers
        logging.root.setLevel(level)


@pytest.fixture(scope="session", autouse=True)
def _compiled_templates():
    """Salt compiles an SLS and its imports anew for each rendering, which takes longer than the rendering itself."""
    compile_template, templates = jinja2.Environment.compile, {}

    def compile_once(environment, source, *arguments, **keywords):
        key = (source, repr((arguments, keywords)), environment.lexer, environment.autoescape, *environment.extensions)
        if key not in templates:
            templates[key] = compile_template(environment, source, *arguments, **keywords)
        return templates[key]

    with mock.patch.object(jinja2.Environment, "compile", compile_once):
        yield


# -- Salt -------------------------------------------------------------------------------------------------------------


@pytest.fixture
def minion(tmp_path):
    """Return a function that makes a minion with this pillar."""

    def make(pillar=None, **kw):
        return Minion(tmp_path, pillar, **kw)

    return make


@pytest.fixture
def _restart_event_listener(request):
    """Start the listener of pytest-salt-factories only for tests with a daemon. It is slow to stop, and may block the exit."""
    if "salt_factories" in request.fixturenames:
        request.getfixturevalue("event_listener").start_server()


@pytest.fixture(autouse=True)
def _fakes_end():
    yield
    end_core_fakes()


@pytest.fixture(params=[False, True], ids=["real", "testmode"])
def testmode(request):
    return request.param


class Minions:
    """
    What the master's transport reaches. ``functions`` has a function of minion and arguments for each of Salt's, whose result is
    the response; None for none. ``jobs`` has function and minions of each job.
    """

    def __init__(self):
        self.functions, self.jobs, self.code = {}, [], {}
        self.keys = {"minions": list(NODES)}

    def status(self, **fields):
        """Return the response to the survey of a controller that serves, with these fields."""
        status = {"code": self.code, "saltenv": "base", "errors": [], "notes": [], "test": False, "controllers": NODES}
        status |= {"files": {}, "runs": ["kube-apiserver", "etcd"], "live": {}, "good": [], "data": True, "member": {}, "due": []}
        return status | {"keys": {"encryption": {}, "trusted": {}}} | fields

    @calls.serving
    def respond(self, nodes, function, *arguments, activity="", timeout_s=0, give_up=None, meanwhile=None, **keywords):
        if nodes := list(nodes):
            self.jobs.append((function, nodes))
        responses = {node: self.functions[function](node, *arguments, **keywords) for node in nodes}
        return {node: response for node, response in responses.items() if response is not None}


@pytest.fixture
def minions(monkeypatch, defaults):
    """Replace the master's jobs, its list of keys and its file server. By default, minions take the formula's code by a sync."""
    minions, formula = Minions(), Formula("base", defaults, {"modules/k8s_controller.py": b"code"})
    minions.code = {path: synced.digest(data) for path, data in formula.code.items()}
    minions.functions["config.get"] = lambda node, key: ""
    minions.functions |= {f"saltutil.sync_{kind}": lambda node, saltenv: [] for kind in synced.KINDS}
    monkeypatch.setattr(Transport, "call", lambda _, *arguments, **keywords: minions.respond(*arguments, **keywords))
    monkeypatch.setattr(Transport, "apply", lambda _, nodes, *rest, **more: minions.respond(nodes, "state.sls", *rest, **more))
    monkeypatch.setattr(Formula, "read", lambda opts, saltenv: formula)
    monkeypatch.setattr(minion_keys, "known", lambda opts: minions.keys)
    for module, name in ((survey, "RETRY_S"), (certificates, "RETRY_S"), (certificates, "DELIVERY_S")):
        monkeypatch.setattr(module, name, 0)
    return minions


# -- a declared cluster -----------------------------------------------------------------------------------------------


@pytest.fixture(scope="session")
def defaults_yaml():
    return yaml.safe_load((ROOT / "kubernetes_controller/defaults.yaml").read_text())


@pytest.fixture(scope="session")
def defaults(defaults_yaml):
    """Those of defaults.yaml, and those that the keys declare."""
    return TABLE.completed(defaults_yaml)


@pytest.fixture(scope="session")
def declared():
    """The pillar key of three controllers that run etcd too."""
    return {"release": "1.37.2", "controllers": NODES, "interface": "tap0", "etcd": {"managed": True}}


@pytest.fixture(scope="session")
def resolve(defaults_yaml, declared):
    """Return a function: the configuration of ``node`` (None: the cluster) for these layers over the declared pillar."""

    def resolved(*layers, node="controller-1", interfaces=None):
        pillar = over(declared, *layers)
        facts = None
        if node:
            addresses = [a for a in [pillar["controllers"].get(node)] if a]
            facts = {"id": node, "arch": "amd64", "interfaces": interfaces or {"lo": ["127.0.0.1"], "tap0": addresses}}
        return resolve_config(defaults_yaml, pillar, facts)

    return resolved


# -- keys and certificates --------------------------------------------------------------------------------------------


@pytest.fixture(scope="session")
def new_authority():
    return Authority


@pytest.fixture(scope="session")
def authorities():
    """The CAs of a cluster, made once."""
    return {name: Authority(f"{name}-ca") for name in ("kubernetes", "signer", "etcd", "front-proxy")}


@pytest.fixture(scope="session")
def material(authorities, defaults):
    """All certificate material of controller-1, by the names that its pillar has them under."""
    from cryptography.hazmat.primitives import serialization as s

    files = {f"{name}-ca.crt": authority.crt for name, authority in authorities.items()}
    files["signer-ca.key"] = authorities["signer"].key
    for name, row in defaults["pki"]["certificates"].items():
        own = row.get("sans") == [row["common_name"]]
        sans = row["sans"] if own else ["localhost", "127.0.0.1", "controller-1", NODES["controller-1"], "10.32.0.1"]
        pair = authorities[row["authority"]].issue(row["common_name"], row["usage"], sans)
        files |= {f"{name}.crt": pair.crt, f"{name}.key": pair.key}
    service_account = authorities["kubernetes"].issue("service-account")
    private = s.load_pem_private_key(service_account.key.encode(), None)
    public = private.public_key().public_bytes(s.Encoding.PEM, s.PublicFormat.SubjectPublicKeyInfo)
    files |= {"service-account.key": service_account.key, "service-account.pub": public.decode()}
    files["encryption-key1"] = "c2VjcmV0LW9mLXRoZS1maXJzdC1rZXktMzItYnl0ZXM="
    files["encryption-key2"] = "c2VjcmV0LW9mLXRoZS1zZWNvbmQta2V5LTMyLWJ5dGU="
    return files


# -- a node's disk ----------------------------------------------------------------------------------------------------

BINARY = """\
#!/bin/sh
# Answers as a component's --help does.
known="{known}"
for word; do
  case " $known --help " in *" ${{word%%=*}} "*) ;; *) echo "Error: unknown flag: $word" >&2; exit 1;; esac
done
for flag in $known; do echo "      $flag string   What it does."; done
"""


@pytest.fixture
def disk(tmp_path, monkeypatch):
    """The part of a pillar that puts everything of a node below tmp_path, owned by a group that every Debian has."""
    monkeypatch.setattr(host, "_out_of_reach", lambda _: [])  # pytest's directories are root's alone
    owner = {"user": "daemon", "group": "daemon"}
    return {
        "conf_dir": str(tmp_path / "lib/kubernetes"),
        "bin_dir": str(tmp_path / "bin"),
        "release_dir": str(tmp_path / "opt/kubernetes"),
        "log_dir": str(tmp_path / "log"),
        "apiserver": owner,
        "controller_manager": {**owner, "conf_dir": str(tmp_path / "lib/kube-controller-manager")},
        "scheduler": {**owner, "conf_dir": str(tmp_path / "lib/kube-scheduler")},
        "etcd": {
            **owner,
            "conf_dir": str(tmp_path / "lib/etcd"),
            "data_dir": str(tmp_path / "lib/etcd-data"),
            "release_dir": str(tmp_path / "opt/etcd"),
        },
    }


@pytest.fixture
def components(resolve, disk):
    """Return a function: controller-1's components on ``disk``, each with a binary that knows its flags."""

    def made(*layers, binaries=True):
        resolved = resolve(disk, *layers)["components"]
        for component in resolved.values() if binaries else ():
            path = Path(component["binary"])
            if not path.exists():
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(BINARY.format(known=" ".join(f"--{flag}" for flag in [*component["settings"], "v", "profiling"])))
                path.chmod(0o755)
        return resolved

    return made


@pytest.fixture(scope="session")
def new_minion(tmp_path_factory):
    """Return a function that makes a minion to keep; ``reset`` gives it another pillar."""
    return lambda **kw: Minion(tmp_path_factory.mktemp("kept"), **kw)


@pytest.fixture(scope="session")
def _node(tmp_path_factory):
    return Minion(tmp_path_factory.mktemp("node"))


@pytest.fixture
def node(_node, material):
    """A minion that has the material of controller-1 in its pillar."""
    _node.reset({"kubernetes_controller_pki": material})
    yield _node
    _node.reset({"something": "else"})


@pytest.fixture
def apply(tmp_path):
    """
    Return a function that applies a state once, in test mode or for real.

    In test mode nothing below tmp_path may change; otherwise a second run must be quiet.
    """

    def once(testmode, minion, function, name, again=True, **arguments):
        before = tree(tmp_path)
        ret = minion.state(function, name, test=testmode, **arguments)
        if testmode:
            assert tree(tmp_path) == before
        elif again and ret.result:
            second = minion.state(function, name, **arguments)
            assert (second.result, second.changes) == (True, {}), second.comment
        return ret

    return once


@pytest.fixture
def steps(node):
    return Steps(node.opts)


@pytest.fixture
def apply_step(steps, tmp_path):
    """Return a function that executes a step of the master, with the checks of ``apply``."""

    def once(testmode, step, config):
        before = tree(tmp_path)
        ret = steps.attempt(step, config, testmode)
        if testmode:
            assert tree(tmp_path) == before
        elif ret.result:
            second = steps.attempt(step, config)
            assert (second.result, second.changes) == (True, {}), second.comment
        return ret

    return once


# -- an API server ----------------------------------------------------------------------------------------------------


@pytest.fixture
def https_server(tmp_path):
    """
    Return a function: let a ``handler`` (class) answer over TLS on the loopback, with the certificate ``pair``, and ask clients
    for one of the ``authority``, which they need not have unless it is ``required``. Returns the port.
    """
    servers = []

    def start(handler, pair, authority, required=True):
        handler.log_message = lambda *_: None
        pem = tmp_path / "server.pem"
        pem.write_text(pair.crt + pair.key)
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cadata=authority.crt)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # as in Go
        context.load_cert_chain(pem)
        context.verify_mode = ssl.CERT_REQUIRED if required else ssl.CERT_OPTIONAL
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
        servers.append(server)
        return server.server_port

    yield start
    for server in servers:
        server.shutdown()
        server.server_close()


# -- a mirror ---------------------------------------------------------------------------------------------------------


@pytest.fixture
def mirror():
    """A real HTTP server on the loopback: ``files`` is what it has (a str redirects), ``asked`` what it was asked for."""
    files, asked = {}, []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_HEAD(self):
            location = files.get(self.path)
            self.send_response(302 if isinstance(location, str) else 501)
            self.send_header("Location", location if isinstance(location, str) else "")
            self.end_headers()

        def do_GET(self):
            asked.append(self.path)
            content = files.get(self.path)
            if isinstance(content, str):
                self.do_HEAD()
                return
            if content is None:
                self.send_error(404)
                return
            broken = content is ConnectionAbortedError
            self.send_response(200)
            self.send_header("Content-Length", "1000" if broken else str(len(content)))
            self.end_headers()
            self.wfile.write(b"half" if broken else content)

        def log_message(self, *args):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
        base = f"http://127.0.0.1:{server.server_port}"

        def row(name, directory, source=None, sums=None):
            return {
                "name": name,
                "directory": str(directory),
                "source": base + (source or f"/{name}"),
                "sums": base + (sums or f"/{name}.sha512"),
                "program": f"{name} 1.37.2 (amd64)",
                "checksum": "",
                "recorded": None,
                "checksum_key": f"kubernetes_controller:binaries:checksums:{name}",
                "mirror_key": "kubernetes_controller:binaries:mirror",
                "directory_key": "kubernetes_controller:release_dir",
                "release_dir": str(directory),
                "homes": [],
                "links": {},
                "adopt": False,
                "ignore": ["plain-mirror"],
                "mode": "automatic",
                "runs": None,
                "members": {},
                "unsupported": "",
                "timeout_s": 5,
                "ca": "",
                "min_free_mib": 0,
            }

        yield SimpleNamespace(files=files, asked=asked, row=row)
        server.shutdown()


SAVED = {
    "CRLF": lambda text: text.replace("\n", "\r\n").encode(),
    "CR": lambda text: text.replace("\n", "\r").encode(),
    "BOM": lambda text: text.encode("utf-8-sig"),
    "UTF-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "UTF-16BE": lambda text: f"\ufeff{text}".encode("utf-16-be"),
    "UTF-16 without BOM": lambda text: text.encode("utf-16-le"),
    "UTF-32": lambda text: text.encode("utf-32"),
    "Latin-1": lambda text: text.encode("latin-1"),
}


@pytest.fixture(params=SAVED)
def saved(request):
    """A function that returns the bytes of a text as some editor saves it."""
    return SAVED[request.param]
