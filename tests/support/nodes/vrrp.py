"""A firewall rule against VRRP inside a node of the lab."""

RULES = "table inet no_vrrp {{ chain vrrp {{ type filter hook {hook} priority 0; meta l4proto 112 drop; }}; }}"


def block(node, hook="input"):
    node.exec(["nft", RULES.format(hook=hook)])


def allow(node):
    node.exec(["nft", "delete table inet no_vrrp"], check=False)
