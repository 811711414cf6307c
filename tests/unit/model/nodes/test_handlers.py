"""Which runtimes a change of containerd's file drops, and which nodes reach a volume."""

import pytest

from k8s_core.model.config import node_schema
from k8s_core.model.nodes import displacement, handlers

TABLE = '[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.{}]\n  runtime_type = "io.containerd.runc.v2"\n'
DROP_IN = "/etc/containerd/conf.d/99-gpu.toml"


def machine(path, **fields):
    defined = {"runc": handlers.PATH, "gpu": path}
    return {"handlers": defined, "default_handler": "", "edited": [], "files": {node_schema.RUNTIME_CONFIG: "digest"}, **fields}


@pytest.mark.parametrize("name", ["gpu", '"gpu"', "'gpu'", "gpu.options"])
def test_runtime_is_found_in_each_spelling(name):
    assert handlers.defined(TABLE.format(name)) == {"gpu"}


@pytest.mark.parametrize(
    ("present", "text", "dropped"),
    [
        (machine(handlers.PATH), "", ["gpu"]),
        (machine(handlers.PATH), TABLE.format("gpu"), []),
        (machine(DROP_IN), "", ["gpu"]),
        (machine(DROP_IN), 'imports = ["conf.d/*.toml"]\n', []),
        (machine(handlers.PATH), 'imports = ["/etc/containerd/*.toml"]\n', ["gpu"]),
        (machine(handlers.PATH, default_handler="gpu"), "", ["gpu"]),
        (machine(handlers.PATH, default_handler="gpu", edited=[handlers.PATH]), "", ["gpu", handlers.DEFAULT]),
    ],
)
def test_which_runtimes_a_file_drops(present, text, dropped):
    assert handlers.dropped(present, text) == dropped


@pytest.mark.parametrize(
    ("term", "hosts"),
    [
        ({"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]}, ["w1", "w2"]),
        ({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["w2"]}]}, ["w2"]),
    ],
)
def test_volume_is_reached_by_labels_or_by_name(term, hosts):
    zones = {"w1": "a", "w2": "a", "w3": "b"}
    assert [
        name for name, zone in zones.items() if displacement.fits({"nodeSelectorTerms": [term]}, {"zone": zone}, name)
    ] == hosts
