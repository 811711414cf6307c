"""This module warns of settings that flanneld ignores or does not know. A later release of it may know more."""

import re
from collections.abc import Iterator

from k8s_core.model.config.derive.flannel import KEY, REPEATED
from k8s_core.model.config.grammar import flags
from k8s_core.model.config.grammar.kinds import Notes
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import NodeSettings, Shared
from k8s_core.model.config.validate import net_conf
from k8s_core.model.config.validate.net_conf import BACKEND, GENERAL, OF_ETCD, VXLAN, Field
from k8s_core.model.util import messages

# From Flannel's main.go.
FLAGS = (
    *("etcd-cafile", "etcd-certfile", "etcd-endpoints", "etcd-keyfile", "etcd-password", "etcd-prefix", "etcd-username"),
    *("healthz-ip", "healthz-port", "iface", "iface-can-reach", "iface-regex", "ip-blackhole-route", "ip-masq"),
    *("ip-masq-fully-random-disable", "iptables-forward-rules", "iptables-resync", "kube-annotation-prefix", "kube-api-url"),
    *("kube-subnet-mgr", "kubeconfig-file", "net-config-path", "public-ip", "public-ipv6", "set-node-network-unavailable"),
    *("subnet-file", "subnet-lease-renew-margin", "v", "version", "vmodule"),
)


def of_settings(cfg: Shared, own: NodeSettings) -> Notes:
    """Yield a note for each field of the net-conf that has no effect."""
    for field in net_conf.fields(cfg, own) if cfg["flannel"]["managed"] else ():
        if field.name in OF_ETCD:
            mask = f"{PILLAR}:controller_manager:settings:node-cidr-mask-size"
            yield field.path, f"has no effect, as flanneld takes the range of its Node. For the size of that range, set {mask}."
        elif not field.name:
            yield field.path, _unknown(cfg, field)


def _unknown(cfg: Shared, field: Field) -> str:
    key, text = field.path[-1], "flanneld has no such field, and ignores it"
    of_vxlan, general = net_conf.spelling(key, VXLAN), net_conf.spelling(key, GENERAL)
    if key.lower() in ("type", "backendtype"):
        return f"{text}. The backend is {KEY}:backend."
    if field.is_in_backend and of_vxlan:
        return f"has no effect, as the backend {cfg['flannel']['backend']} has no options."
    if field.is_in_backend:
        return f"{text} here. Write it outside of {BACKEND}." if general else f"{text}{messages.hint(key, VXLAN)}."
    if of_vxlan == "MTU":
        return f"{text} here. The MTU of pods is {KEY}:mtu."
    return f"{text} (nearest: {BACKEND}:{of_vxlan})." if of_vxlan else f"{text}{messages.hint(key, GENERAL)}."


def of_flags(cfg: Shared) -> Iterator[str]:
    """Yield a note, with its key, for each flag that flanneld does not know, or would read as one name."""
    for name, value in cfg["flannel"]["flags"].items() if cfg["flannel"]["managed"] else ():
        key, parts = f"{KEY}:flags:{name}", flags.each(value)
        if name not in FLAGS:
            yield f"{key}: flanneld has no such flag, and would not start{messages.hint(name, FLAGS)}."
        elif name == "iface" and any(re.search(r"[,\s]", part) for part in parts):
            yield f"{key}: flanneld does not split this flag, and would look for one interface of that name. Write a list."
        elif len(parts) > 1 and name not in (*REPEATED, "etcd-endpoints", "vmodule"):
            yield f"{key}: flanneld takes one value here, and would get all of them as one."
