"""Check whether kube-proxy has current rules. Its process and its /healthz look healthy even if it has never written one."""

import contextlib
import http.client
import re
from collections.abc import Mapping
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.kubelet import layout
from k8s_core.model.config.derive import election
from k8s_core.model.config.node_schema import PROXY
from k8s_core.model.nodes.node_health import NO_TABLE
from k8s_core.model.util import net
from k8s_core.system import files, processes, run

METRICS_PORT, HEALTH_PORT, TIMEOUT_S = 10249, 10256, 3
SYNCED = re.compile(r'^kubeproxy_sync_proxy_rules_last_timestamp_seconds(?:\{ip_family="(\w+)"\})? [1-9]', re.M)
TABLES = {"IPv4": f"table ip {PROXY}", "IPv6": f"table ip6 {PROXY}"}
NFT_FAILS = re.compile(r"^kubeproxy_sync_proxy_rules_nftables_sync_failures_total\S* [1-9]", re.M)
NFT_ADVICE = ". If this machine's nft cannot read another program's rules, set `mode: iptables` in worker:files:kube-proxy.yaml"


def error(pid: int) -> str | None:
    """Return what is wrong, or "". Without a ``pid``, a pod may run kube-proxy, and None means that none was found."""
    settings = _settings(pid)
    address = str(settings.get("metricsBindAddress") or "")
    if not (metrics := _get(address, METRICS_PORT, "/metrics")[1]):
        return _with_log("kube-proxy has not begun to serve") if pid else None
    ranges = filter(None, str(settings.get("clusterCIDR") or "").split(","))
    families, synced = {"IPv6" if ":" in text else "IPv4" for text in ranges}, {*SYNCED.findall(metrics)}
    advice = NFT_ADVICE if NFT_FAILS.search(metrics) else ""
    if not synced or ("" not in synced and families - synced):  # earlier releases have no label
        return _with_log(f"kube-proxy has written no rules{advice}")
    if _get(str(settings.get("healthzBindAddress") or ""), HEALTH_PORT, "/livez")[0] == http.client.SERVICE_UNAVAILABLE:
        return _with_log(f"the rules of kube-proxy are out of date{advice}")
    if settings.get("mode") == "nftables":
        with suppress(FormulaError):
            # It also has a table for the family that the cluster does not use, which says nothing about the other one.
            listed = run.output(run.program(["nft", "list", "tables"], timeout_s=TIMEOUT_S))
            present = {family for family, table in TABLES.items() if table in listed.splitlines()}
            return "" if present and families <= present else NO_TABLE
    return ""


def _settings(pid: int) -> Mapping[str, Any]:
    flags = dict(re.findall(r"\0--([\w-]+)[=\0](?!--)([^\0]*)", files.text(f"/proc/{pid}/cmdline")))
    if "config" not in flags:
        return {"metricsBindAddress": flags.get("metrics-bind-address"), "healthzBindAddress": flags.get("healthz-bind-address")}
    document = election.parsed(files.text(flags["config"]))
    return document if isinstance(document, Mapping) else {}


def _get(address: str, default_port: int, path: str) -> tuple[int, str]:
    """Return status and body from an address of kube-proxy's settings; 0 and "" without a response."""
    host, port = (address, None) if net.is_ip(address) else net.place(f"http://{address}")
    for candidate in [host] if host and host not in net.WILDCARDS else ["127.0.0.1", "::1"]:
        connection = http.client.HTTPConnection(candidate, port or default_port, timeout=TIMEOUT_S)
        with suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")
    return 0, ""


def _with_log(text: str) -> str:
    return f"{text}. Its log: {layout.redact(line)}" if (line := processes.last_error(PROXY)) else text
