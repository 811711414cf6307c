"""Firewalls for a node: one drops forwarded packets, as those of ufw and Docker do by default, and one cuts etcd off."""

import shlex

TABLE, UNIT = "site-firewall", "/etc/systemd/system/site-firewall.service"
NO_PEERS = "table inet no_peers { chain input { type filter hook input priority 0; tcp dport 2380 drop; tcp sport 2380 drop; }; }"


def table(rules):
    """Return the command that applies these rules to forwarded packets."""
    return f"nft 'table inet {TABLE} {{ chain forward {{ type filter hook forward priority 0; {rules}; }}; }}'"


DROP = table("policy drop")
SERVICE = f"[Service]\nType=oneshot\nExecStart=/usr/sbin/{DROP}\n[Install]\nWantedBy=multi-user.target\n"
AT_BOOT = f"printf %s {shlex.quote(SERVICE)} >{UNIT}; systemctl enable {UNIT}"
REMOVE = f"rm -f {UNIT}; nft add table inet {TABLE}; nft delete table inet {TABLE}"


def dropping(cluster):
    """Return the workers that have the firewall."""
    return [node.name for node in cluster.lab.workers if TABLE in node.exec(["nft", "list", "tables"]).stdout]
