"""Check and delete what the formula's kube-router sets up on a node. It deletes nothing itself, so its restart opens no gap."""

import re
import shutil
import tempfile
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.machine.clients.apiserver import HEADS, ApiError
from k8s_core.machine.kubelet import layout, registration
from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import kube_router
from k8s_core.model.config.node_schema import ROUTER_PAIR
from k8s_core.model.nodes.node_health import NO_POLICY_RULES, Stuck
from k8s_core.model.util import clock
from k8s_core.system import files, run, waiting

# kube-router.sh has these names, too.
FORWARD, HOLD = "KUBE-ROUTER-FORWARD", ("inet", "kube-router-hold")
PLUGIN_DIRECTORIES = ("/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni")
CHAIN = re.compile(r"KUBE-(ROUTER|POD-FW|NWPLCY)-\w+")
POLICY_CHAIN = re.compile(r"^-N KUBE-NWPLCY-[A-Z0-9]{16}$", re.M)  # there is one for each policy of the cluster
SET = re.compile(r"(inet6:)?(KUBE-(SRC|DST)-\w+|kube-router-local-pods)")
POLICIES = "/apis/networking.k8s.io/v1/networkpolicies?limit=200"
SYNC_S = 30  # after which a policy has to have its chain
NEW_POD_S = 10  # for the rules of a pod whose address the API has


def of(texts: Mapping[str, str]) -> dict[str, Any]:
    """Return the ``directory`` and the ``programs`` of a generation's kube-router; {} if it has none of the formula."""
    return dict(layout.manifest(texts).get(node_schema.ROUTER_FIELD, {}))


def errors(own: Mapping[str, Any]) -> tuple[str, str]:
    """Return why the rules of a running kube-router do not apply, and why they are out of date. Raises FormulaError."""
    listings = [_rules(program) for program in own["programs"]]
    if not all(re.search(rf"^-A FORWARD .*-j {FORWARD}$", rules, re.M) and f"-A {FORWARD} " in rules for rules in listings):
        return NO_POLICY_RULES, ""
    return "", _staleness(min(len(POLICY_CHAIN.findall(rules)) for rules in listings))


def _rules(program: str, *chain: str) -> str:
    return run.output(run.program([program, "--wait=2", "--list-rules", *chain]))


def _staleness(chains: int) -> str:
    """Compare the number of chains with that of the policies. A kube-router that has lost the API keeps running."""
    try:
        listing = registration.get(POLICIES, ROUTER_PAIR, headers={"Accept": HEADS}, whole_s=registration.BRIEF_S, most_mib=8)
    except ApiError as exc:
        return f"kube-router learns of no change, as the API refuses it: {exc.reason}" if exc.status in (401, 403) else ""
    except (FormulaError, OSError, ValueError):  # other checks report the API
        return ""
    count = sum(time.time() - clock.epoch(policy["metadata"]["creationTimestamp"]) > SYNC_S for policy in listing["items"] or ())
    return Stuck(f"kube-router has rules for {chains} of {count} NetworkPolicies") if chains < count else ""


def new_pod_error(own: Mapping[str, Any], addresses: Sequence[str]) -> str:
    """Wait until a new pod has its rules and may send, and return why it has none, or "". Raises FormulaError."""
    lacking = [*addresses]
    for _ in waiting.attempts(NEW_POD_S, 0.2):
        rules = "".join(_rules(program, FORWARD) for program in own["programs"])
        lacking = [address for address in addresses if f" -s {address}/" not in rules]
        if not (lacking or _is_held(addresses)):
            break
    return f"kube-router has written no rules for {lacking[0]} within {NEW_POD_S} s" if lacking else ""


def _is_held(addresses: Collection[str]) -> bool:
    return not {*run.program(["nft", "list", "table", *HOLD]).stdout.split()}.isdisjoint(addresses)


def withdraw() -> None:
    """
    Delete all rules. Raises FormulaError.

    kube-router's own clean-up would also delete the IPVS services and the ipsets of other programs.
    """
    for program in filter(shutil.which, kube_router.PROGRAMS.values()):
        listing = run.program([program, "--wait=5", "--list-rules"]).stdout  # empty if the kernel lacks this IP family
        if commands := _deletion(listing.splitlines()):
            _restore(program, commands)
    for name in run.program(["ipset", "list", "-name"]).stdout.split() if shutil.which("ipset") else ():
        if SET.fullmatch(name):
            run.program(["ipset", "destroy", name])
    run.program(["nft", "delete", "table", *HOLD])
    for directory in PLUGIN_DIRECTORIES:
        files.remove(f"{directory}/{kube_router.IPAM}")


def _restore(program: str, commands: Sequence[str]) -> None:
    """Run commands of iptables in one transaction. They may be more than a pipe holds."""
    with tempfile.NamedTemporaryFile("w", encoding="utf-8") as script:
        print("*filter", *commands, "COMMIT", sep="\n", file=script, flush=True)
        run.output(run.program([f"{program}-restore", "--wait=5", "--noflush", script.name]))


def _deletion(rules: Sequence[str]) -> list[str]:
    """Return the commands that delete kube-router's chains among these rules, and the jumps to them."""
    chains, jumps = [], []
    for rule in rules:
        command, chain, *rest = rule.split()
        if command == "-N" and CHAIN.fullmatch(chain):
            chains.append(chain)
        elif command == "-A" and not CHAIN.fullmatch(chain) and rest and CHAIN.fullmatch(rest[-1]):
            jumps.append(f"-D{rule[2:]}")
    return [*jumps, *(f"-F {chain}" for chain in chains), *(f"-X {chain}" for chain in chains)]
