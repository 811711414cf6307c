"""Cheaper clusters, for tests whose subject is neither the number of controllers nor the rehearsal."""

UNREHEARSED = {"rollout": {"rehearsal": {"enabled": False}}}
SHORT_REHEARSAL = {"rollout": {"rehearsal": {"window_s": 1}}}
# Without a load balancer, nobody needs the notice. On a running cluster, this flag itself restarts the API servers.
NO_SHUTDOWN_DELAY = {"apiserver": {"settings": {"shutdown-delay-duration": "0s"}}}
# A cluster that admits all pods, as one of release 1.3.0 does. The second leaves room for a test's own admission configuration.
UNENFORCED, NO_POD_SECURITY = ({"apiserver": {"pod_security": mode}} for mode in ("warn", "none"))


def merge(base, *layers):
    for layer in layers:
        nested = {key for key in layer if isinstance(layer[key], dict) and isinstance(base.get(key), dict)}
        base = {**base, **layer, **{key: merge(base[key], layer[key]) for key in nested}}
    return base


def variant(cluster, *layers, controllers=None):
    """
    Return the cluster with ``layers`` below each pillar that a test declares, and declare them at once.

    With ``controllers``, only that many of the lab's machines are declared, listed in ``nodes`` and targeted by default.
    """
    members, spares = cluster.nodes[:controllers], cluster.nodes[controllers:] if controllers else []
    base = merge({"controllers": {node.name: None for node in spares}} if spares else {}, *layers)
    everyone = f"controller-[1-{len(members)}]"

    class Variant(type(cluster)):
        nodes = members

        def pillar(self, declared=None):
            super().pillar(merge(base, declared or {}))

        def salt(self, *args, target=everyone, **kwargs):
            return super().salt(*args, target=target, **kwargs)

        def apply(self, *args, target=everyone, **kwargs):
            return super().apply(*args, target=target, **kwargs)

        def health(self, target=everyone, **kwargs):
            return super().health(target, **kwargs)

    reduced = Variant(cluster.lab)
    reduced.pillar()
    return reduced
