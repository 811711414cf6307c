"""Strings stay strings for Kubernetes' YAML library, which kubectl has. These tests need no lab."""

import itertools
import json
import subprocess

import pytest
import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st

from k8s_core.master.pki import shares
from k8s_core.model.formats import go_yaml
from k8s_core.model.objects import stream
from k8s_core.system.pki import kubeconfig

LOOKALIKES = [
    *("08123", "1e5", "y", "N", "0o7", "1_000", "0X1F", "0B1", "-.5", "1e999", "2026-1-2", "12:30", "<<", "=", "~", "1.2.3"),
    *(f"{sign}0X{number:X}" for sign in ("", "+", "-") for number in (2**63 - 1, 2**63, 2**63 + 1, 2**64 - 1, 2**64)),
    *(".1_0e1_0", ".1__0", "0b-1", "0b+1", "0" + "9" * 400, "0x1p4", ".0x1", "+inf", "Infinity", "NaN"),
]


@pytest.fixture(scope="module")
def read(real_binaries):
    """Return a function: the ``data`` of a document as Go reads it."""

    def data_of(text):
        command = [
            real_binaries["kubectl"],
            "patch",
            "--local",
            "--kubeconfig=/dev/null",
            "--type=merge",
            "-p{}",
            "-ojson",
            "-f-",
        ]
        text = f"apiVersion: example.com/v1\nkind: Text\nmetadata: {{name: text}}\n{text}"
        return json.loads(subprocess.run(command, input=text.encode(), stdout=subprocess.PIPE, check=True).stdout)["data"]

    return data_of


def test_exactly_the_strings_that_go_would_misread_are_written_differently(read):
    texts = [*LOOKALIKES, *("".join(chars) for size in range(5) for chars in itertools.product("018_.+-eboX", repeat=size))]
    before, after = yaml.safe_dump({"data": texts}), go_yaml.dump({"data": texts})
    assert read(after) == texts
    changed = [text for text, old, new in zip(texts, before.splitlines()[1:], after.splitlines()[1:], strict=True) if old != new]
    assert changed == [text for text, value in zip(texts, read(before), strict=True) if value != text]


@pytest.mark.parametrize("compact", [False, True])
@settings(derandomize=True, database=None, deadline=None, max_examples=10)
@given(st.lists(st.text() | st.text("\"'\\#:-?,[]{}&*!|>%@` \t\n\r\x85\u2028a"), min_size=30))
@example([*LOOKALIKES, "😀" * 120, "a " * 2000, "\x7f\ufeff"])
def test_any_text_survives_as_key_and_value(read, compact, texts):
    data = {"pairs": {text: text for text in texts}, "list": texts, "ratio": 0.00001}
    assert read(go_yaml.dump({"data": data}, compact=compact)) == data
    assert read(f"data: {go_yaml.flow(texts)}") == texts


def test_documents_are_read_as_go_reads_them(read):
    scalars = [*LOOKALIKES, *("".join(chars) for size in range(5) for chars in itertools.product("018_.+-eboX", repeat=size))]
    scalars += ["on", "oN", "NO", "Null", "0644", "2026-01-02T03:04:05Z", "!!str 1", '!!int "1"', "!!binary YQ==", "!a 1", "'y'"]
    text = "data:\n- &a {on: 1, 0644: 2, x: 3, x: 4}\n- {x: 0, <<: [*a, {x: 5, z: 6}], z: 7}\n"
    text += "".join(f"- {scalar}\n" for scalar in scalars)
    ((_, document),) = go_yaml.load_all(text)
    # Go has no integers above 2**63 in an object, and writes them as floats.
    assert [(ours, theirs) for ours, theirs in zip(document["data"], read(text), strict=True) if not is_same(ours, theirs)] == []


HEAD = '"apiVersion": "example.com/v1", "kind": "Text", "metadata": {"name": "text"}'
TEXT = "apiVersion: example.com/v1\nkind: Text\nmetadata: {name: text}\ndata:\n"
STREAMS = [
    *(f"{TEXT}  k: {style}\n    x{end}" for style in ("|", ">", "|+", "|-") for end in ("", "\n\n---\n")),
    f"{TEXT}  k: |\n    x\n    y\n".replace("\n", "\r\n"),
    f"{TEXT}  k: 1\n---#next\n{TEXT}  k: 2\n...\n--- \n",
    f'{{{HEAD}, "data": ["\\ud83d\\udd25", "\\ud83d", "\\/", 1.0, 1e3, 0.5, "\x7f"]}}',
    f' {{{HEAD}, "data": 1}}{{{HEAD}, "data": 2}}\n\t{{{HEAD}, "data": 3, "data": 4}}',
    f'{{{HEAD}, "data": 1}}\n---\n{{{HEAD}, "data": yes}}\n---\n{TEXT}  k: 1',
    f'{{{HEAD}, "data": 010}}',
]


@pytest.mark.parametrize("text", STREAMS, ids=range(len(STREAMS)))
def test_files_are_split_and_decoded_as_by_kubectl(real_binaries, text):
    command = [real_binaries["kubectl"], "label", "--local", "--kubeconfig=/dev/null", "-f-", "a=b", "-ojsonpath={@}{'\\n'}"]
    lines = subprocess.run(command, input=text.encode(), stdout=subprocess.PIPE, check=True).stdout.splitlines()
    assert json.dumps([body["data"] for _, body in stream.documents(text)]) == json.dumps(
        [json.loads(own)["data"] for own in lines]
    )


def is_same(ours, theirs):
    is_large = isinstance(ours, int | float) and abs(ours) >= 2**53
    return float(ours) == float(theirs) if is_large else (type(ours), ours) == (type(theirs), theirs)


def test_names_survive_in_a_kubeconfig_and_in_the_files_of_a_worker(read, resolve):
    files = shares.texts(resolve(node=None), "1e5", "10.8.0.201", "")
    proxy = next(text for path, text in files.items() if path.endswith("/kube-proxy.yaml"))
    config = kubeconfig.render("https://10.8.0.101:6443", "08123", "y", "/ca.crt", "/y.crt", "/y.key", embed=False)
    proxy, config = (read("data:\n  " + text.replace("\n", "\n  ")) for text in (proxy, config))
    assert proxy["hostnameOverride"] == "1e5"
    assert config["contexts"] == [{"name": "08123", "context": {"cluster": "08123", "user": "y"}}]
