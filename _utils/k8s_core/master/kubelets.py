"""
Renewed certificates reach the kubelets, or the rollout says which of them still serve a former one.

A controller asks the kubelets themselves, as only controllers are sure to reach them. So workers need not be minions.
"""

import concurrent.futures
import time
from collections.abc import Collection, Mapping

import yaml
from cryptography import x509

from k8s_core.master import minions
from k8s_core.master.pki import workers
from k8s_core.model.config.rows import Config
from k8s_core.system import files, https
from k8s_core.system.pki import issue

PORT = 10250  # the kubelet's default
ANSWER_S, AT_ONCE = 2, 64
RELOAD_S = 10  # a kubelet watches its certificate's files
ONLY_THE_PAIR = {"kubernetes_worker_only": ["kubelet.crt", "kubelet.key"]}  # see worker.sls


def served(places: Mapping[str, tuple[str, int]]) -> dict[str, dict[str, str]]:
    """
    Return the ``issuer`` and the ``serial`` of the certificate that each kubelet serves, by worker. On a controller.

    places
        Address and port by worker. One that does not answer is left out.
    """
    with concurrent.futures.ThreadPoolExecutor(AT_ONCE) as pool:
        return {worker: facts for worker, facts in zip(places, pool.map(_served, places.values()), strict=True) if facts}


def survey(cfg: Config, names: Collection[str], to_come: Collection[str] = ()) -> tuple[list[str], list[str]]:
    """
    Return the workers that serve a former certificate, and those that did not answer. On the master.

    cfg
        The cluster's configuration.
    names
        The workers to ask.
    to_come
        Paths of certificates that a test run would have renewed by now (default none).

    A kubelet whose certificate is from another CA (``serverTLSBootstrap``) does not use the master's, and is in neither list.
    """
    pki, addresses = cfg["pki"], workers.addresses(cfg["pki"])
    places = {name: (addresses[name], _port(f"{workers.share(pki, name)}/kubelet.yaml")) for name in names}
    answers = (minions.ask([node], "k8s_controller.kubelets", places)[node] for node in cfg["controllers"])
    told = next((answer for answer in answers if isinstance(answer, dict)), {})
    silent, former = [name for name in names if not isinstance(told.get(name), dict)], []
    for name in [name for name in names if name not in silent]:
        path = f"{workers.share(pki, name)}/kubelet.crt"
        present = _facts(issue.read_certificate(path))
        if told[name].get("issuer") == present["issuer"] and (told[name] != present or path in to_come):
            former.append(name)
    return former, silent


def deliver(cfg: Config, names: list[str]) -> list[str]:
    """
    Bring workers their present certificate and key, and nothing else. Returns those whose kubelets serve it then.

    cfg
        The cluster's configuration.
    names
        Workers that are minions.
    """
    options = {"__kwarg__": True, "pillar": ONLY_THE_PAIR, "queue": 9, "test": False}
    minions.ask(names, "state.apply", "kubernetes_controller.worker", options)
    deadline = time.monotonic() + RELOAD_S
    while True:
        former, silent = survey(cfg, names)
        if not (former or silent) or time.monotonic() > deadline:
            return [name for name in names if name not in former + silent]
        time.sleep(1)


def _served(place: tuple[str, int]) -> dict[str, str]:
    try:
        answer = https.request(*place, "/healthz", None, whole_s=ANSWER_S)  # not verified: it may have ended
        return _facts(x509.load_der_x509_certificate(answer["certificate"] or b""))
    except (https.NoAnswer, ValueError):
        return {}


def _facts(certificate: x509.Certificate) -> dict[str, str]:
    return {"issuer": certificate.issuer.rfc4514_string(), "serial": f"{certificate.serial_number:x}"}


def _port(configuration: str) -> int:
    """Return the port that a kubelet's configuration names, by the path of the file."""
    try:
        return int(yaml.safe_load(files.text(configuration))["port"])
    except (yaml.YAMLError, KeyError, TypeError, ValueError):
        return PORT
