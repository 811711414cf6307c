"""
The table of faults: each row is one fault, where it is caught, what the operator reads, and what serves afterwards.

A new fault is a row here. If the preflight catches it without a running cluster, test it in tests/privileged instead.
"""

import dataclasses
from typing import Any

from . import deaths, inject
from .inject import FAULTY, binary, deploy, here, material, part, scheduler_script

SCHEDULER = ("kube-scheduler",)
API = ("kube-apiserver",)
# A controller whose API server is away for longer than its lease ends by itself, and systemd starts it again.
WITH_API = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
NO_REHEARSAL = {"rollout": {"rehearsal": {"enabled": False}}}
NO_ROOM_ASKED = {"rollout": {"preflight": {"min_free_mib": 0}}}
QUICK_GATE = {"rollout": {"gate": {"timeout_s": 25}}}
IMPATIENT = {"rollout": {"turn": {"neighbours_timeout_s": 2}}}
# Works, and is another one for each run (FRESH), so that it was never prepared, rehearsed or tried before.
GOOD_FLAG = {"scheduler": {"settings": {"vmodule": "FRESH=1"}}}
GOOD_API_FLAG = {"apiserver": {"settings": {"vmodule": "FRESH=1"}}}
ACCOUNT = {"apiserver": {"user": "k8sapi", "group": "k8sapi"}}


@dataclasses.dataclass(frozen=True)
class Fault:
    """
    One fault.

    ``promises`` of the design that it attacks; ``caught`` where; ``says`` what the output must contain; ``serves``
    afterwards: old (every process as before, but those of ``touched``, which may have been restarted) or new (those of
    ``changed`` run the new generation). ``inject`` (a context manager of the world) and ``pillar`` make it, ``run`` is
    what the operator does. An ``outage`` is judged when what is missing is there again, the others while the fault
    lasts; ``nodes`` are those that the run concerns.
    """

    name: str
    promises: tuple
    caught: str
    says: tuple
    pillar: dict = dataclasses.field(default_factory=dict)
    inject: Any = None
    run: Any = here
    serves: str = "old"
    touched: tuple = ()
    changed: tuple = ()
    nodes: int = 1
    outage: bool = False


def over(*layers):
    """Return the pillar of ``layers``, later ones over earlier ones."""
    found = {}
    for layer in layers:
        for key, value in layer.items():
            both = isinstance(value, dict) and isinstance(found.get(key), dict)
            found[key] = over(found[key], value) if both else value
    return found


def settings(component, **flags):
    return {component: {"settings": {name.replace("_", "-"): value for name, value in flags.items()}}}


def file_of(component, name, **source):
    return {component: {"files": {name: source}}}


# These restart nothing, so one correct run after all of them is enough.
REFUSED = [
    Fault(
        "another domain of the cluster, and other ranges of services and pods", (14,), "preflight",
        ("kubernetes_controller:cluster:domain, by", "issuer https://kubernetes.default.svc.cluster.local is live and not",
         "kubernetes_controller:cluster:service_cidr: 10.96.0.0/16 is declared, 10.32.0.0/16 is live",
         "kubernetes_controller:cluster:pod_cidr: 10.201.0.0/16 is declared, 10.200.0.0/16 is live",
         "(https://kubernetes.default.svc.k8s.local) is not known to controller-2, controller-3 yet"),
        {"cluster": {"domain": "k8s.local", "service_cidr": "10.96.0.0/16", "pod_cidr": "10.201.0.0/16"}},
    ),
    Fault(
        "another prefix in etcd, under which there are no data", (12,), "preflight",
        ("settings:etcd-prefix: /registry2 (live: /registry): there is no namespace kube-system", '"ignore": ["identity"]'),
        settings("apiserver", etcd_prefix="/registry2"),
    ),
    Fault(
        "another data directory of etcd, which is empty", (12, 13), "preflight",
        ("etcd:data_dir: /var/lib/etcd-new (live: /var/lib/etcd): there is no data of a member",),
        {"etcd": {"data_dir": "/var/lib/etcd-new"}},
    ),
    Fault(
        "port taken, and too little memory for a rehearsal", (2,), "preflight",
        ("scheduler:settings:secure-port: port 10999 of 10.8.0.101 is held by process",
         "memory: ", "(kubernetes_controller:rollout:preflight:min_available_memory_mib)"),
        {"scheduler": {"port": 10999}, "rollout": {"preflight": {"min_available_memory_mib": 10**9}}}, inject.port_taken,
    ),
    Fault(
        "certificate for another host", (2,), "preflight",
        ("(kube-apiserver, tls.crt): the declared certificate is not valid for {address}, 10.32.0.1",),
        inject=material(inject.for_another_host),
    ),
    Fault(
        "all certificates from another CA, consistent in themselves", (3,), "preflight",
        ("kubernetes_controller:pki: the CA that signed the certificate of", "is not known to controller-2, controller-3 yet"),
        inject=material(inject.another_cluster),
    ),
    Fault(
        "another file under the release that runs", (1,), "binaries",
        ("bin/kube-scheduler: /var/lib/kube-scheduler/live runs from it with sha256", "Nothing was installed"),
        {}, inject.exchanged_under_its_release,
    ),
    Fault(
        "binary that crashes 5 seconds after it was ready", (2,), "rehearsal",
        ("The rehearsal failed: kube-scheduler: exited after it was ready",),
        *scheduler_script(inject.SHORT_LIVED, seconds=5),
    ),
    Fault(
        "another file with its checksum on the mirror, in another directory", (1,), "binaries",
        ("at its first use, on controller-", "binaries:checksums:kube-scheduler", "Nothing was installed"),
        FAULTY, binary("kube-scheduler", inject.truncated),
    ),
    Fault(
        "disk full while preparing", (1, 5), "prepare",
        ("/var/lib/kube-scheduler/generations/", "No space left on device. Nothing was promoted"),
        over(GOOD_FLAG, NO_ROOM_ASKED), inject.full_while_preparing,
    ),
    Fault(
        "disk full while promoting", (1, 5), "promote",
        ("kube-scheduler: /var/lib/kube-scheduler/live: No space left on device; it still points to",),
        over(GOOD_FLAG, NO_ROOM_ASKED, NO_REHEARSAL), inject.full_while_promoting,
    ),
    Fault(
        "unknown flag, on all nodes by a rollout", (2,), "preflight of all nodes",
        ("apiserver:settings:aduit-log-maxage: kube-apiserver 1.37.2 has no such flag (nearest: audit-log-maxage)",
         "Nothing was touched"),
        settings("apiserver", aduit_log_maxage=3), run=deploy, nodes=3,
    ),
    Fault(
        "garbage in the audit policy", (2,), "rehearsal", ("The rehearsal failed: kube-apiserver", "audit"),
        file_of("apiserver", "audit-policy.yaml", yaml={"kind": "NoSuchKind"}),
    ),
]  # fmt: skip

PINNED_SCRIPT, DYING_SCRIPT = scheduler_script(inject.SHORT_LIVED, seconds=0, condition=f"{inject.IN_EARNEST} || exit;")
# After each of these, a correct run has to leave the cluster as it was.
SURVIVED = [
    Fault(
        "binary that dies only in earnest", (5,), "gate",
        ("kube-scheduler: generation", "did not pass its gate", "which serves"),
        over(PINNED_SCRIPT, QUICK_GATE, NO_REHEARSAL), DYING_SCRIPT, part("scheduler"), touched=SCHEDULER,
    ),
    Fault(
        "garbage in the encryption configuration, without a rehearsal", (5, 6), "gate, after a reload",
        ("kube-apiserver: generation", "(reload (file encryption.yaml)) did not pass its gate", "which serves"),
        over(
            NO_REHEARSAL,
            {"rollout": {"drop_encryption_keys": True, "ignore": ["overlap"], "gate": {"timeout_s": 10}}},
            file_of("apiserver", "encryption.yaml", encryption=None, reload=True, text="kind: Garbage\n"),
        ),
        run=part("apiserver"),
    ),
    Fault(
        "another account and garbage in the audit policy, without a rehearsal", (5,), "gate",
        ("did not pass its gate", "audit", "which serves"),
        over(ACCOUNT, NO_REHEARSAL, file_of("apiserver", "audit-policy.yaml", yaml={"kind": "NoSuchKind"})),
        touched=WITH_API,
    ),
    Fault(
        "one etcd member down, a flag of etcd", (4,), "turn",
        ("controller-3 is not ready", "A second etcd member would be down. Nothing was changed", '"ignore": ["neighbours"]'),
        over(settings("etcd", heartbeat_interval=120), NO_REHEARSAL, IMPATIENT),
        inject.stopped("etcd", 1), part("etcd"), outage=True,
    ),
    Fault(
        "another controller down", (4,), "turn",
        ("controller-3 is not ready", "A second API server would be down. Nothing was changed", '"ignore": ["neighbours"]'),
        over(GOOD_FLAG, NO_REHEARSAL, IMPATIENT), inject.stopped("kube-apiserver", 1), part("scheduler"), outage=True,
    ),
]  # fmt: skip

# Each goes on from the one before. So it has to change again, or not to apply, whatever those before it have changed.
CHAINED = [
    Fault(
        "minion killed before a rollback", (5, 7), "the next run",
        ("did not pass its gate", "/readyz returned 500 [-]", "which serves"),
        over(NO_REHEARSAL, QUICK_GATE, file_of("scheduler", "kubeconfig", kubeconfig={"server": "https://10.8.0.101:1"})),
        deaths.hooked, deaths.killed_going_back, touched=SCHEDULER, outage=True,
    ),
    Fault(
        "minion killed in the rehearsal, and again after the promotion", (7,), "the next run", (), GOOD_FLAG,
        deaths.hooked, deaths.killed_at("exercises.apiserver", "take_up"), serves="new", changed=SCHEDULER, outage=True,
    ),
    Fault(
        "node cut off from the others while it holds the lock", (4, 7), "the next run", (),
        over(GOOD_FLAG, QUICK_GATE, NO_REHEARSAL),
        deaths.hooked, deaths.cut_off_with_the_turn, serves="new", changed=SCHEDULER, outage=True,
    ),
    Fault(
        "an unreachable webhook for all but kube-system, by a rollout", (2,), "nothing: the leaders keep their leases", (),
        over(GOOD_FLAG, NO_REHEARSAL), inject.webhook("kube-system"), deploy, nodes=3,
        serves="new", changed=SCHEDULER, outage=True,
    ),
    Fault(
        "an unreachable webhook, one etcd member down, and a flag of the API server", (2, 4),
        "nothing: the webhook is not in the copy, and etcd has its quorum", (),
        GOOD_API_FLAG, inject.together(inject.webhook(), inject.stopped("etcd", 1)), part("apiserver"),
        serves="new", changed=API, outage=True,
    ),
]  # fmt: skip


FAULTS = [*REFUSED, *SURVIVED, *CHAINED]


def markdown():
    """Return the table as tests/README.md has it."""
    lines = ["| fault | promise | caught by | the operator reads | serves |", "|---|---|---|---|---|"]
    for fault in FAULTS:
        said = " … ".join(f"`{words}`" for words in fault.says) or "–"
        serves = fault.serves + (f"; restarted: {', '.join(fault.touched)}" if fault.touched else "")
        promises = ", ".join(map(str, fault.promises))
        lines.append(f"| {fault.name} | {promises} | {fault.caught} | {said} | {serves} |")
    return "\n".join(lines)
