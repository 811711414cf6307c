"""Which objects meet a site's own condition, and which conditions the pillar may declare."""

import pytest
import salt.utils.yaml

from k8s_core.errors import ConfigError
from k8s_core.model.config.parse import spellings
from k8s_core.model.nodes import site_conditions

OBJECTS = {"api_version": "example.com/v1", "resource": "disks", "field": "status.state"}
ONE_OF, NONE_OF = OBJECTS | {"one_of": ["good", "idle"]}, OBJECTS | {"none_of": ["bad"]}


def disks(*states):
    return [{"metadata": {"name": f"d{number}"}, "status": {"state": state}} for number, state in enumerate(states)]


@pytest.mark.parametrize(
    ("condition", "states", "reasons"),
    [
        (ONE_OF, ["good", "idle", "GOOD"], []),
        (ONE_OF, ["good", "bad", ""], ["d1 is bad", 'd2 is ""']),
        (ONE_OF, ["good", None], ["d1 lacks the field"]),
        (NONE_OF, ["good", None], []),
        (NONE_OF, ["good", "Bad"], ["d1 is Bad"]),
        (OBJECTS | {"one_of": ["0", "false"]}, [0, False], []),
        (OBJECTS | {"none_of": ["0", "false"]}, [0, False, 1], ["d0 is 0", "d1 is false"]),
        (OBJECTS | {"none_of": ["0"]}, [2, None], ["d1 lacks the field"]),
    ],
)
def test_each_object_with_a_wrong_value_is_named(condition, states, reasons):
    assert site_conditions.unmet(condition, disks(*states)) == reasons


@pytest.mark.parametrize("condition", [ONE_OF, NONE_OF])
@pytest.mark.parametrize(
    ("objects", "field", "words"),
    [
        (None, "status.state", "the API serves no disks (example.com/v1)"),
        ([], "status.state", "there are no disks"),
        (disks("good"), "status.stat", "has the field status.stat"),
        (disks("good"), "status.state.more", "has the field status.state.more"),
        (disks("good"), "status.state[type=Ready].status", "has the field"),
        (disks("good"), "status", "d0 has a dictionary there"),
    ],
)
def test_typo_never_passes(condition, objects, field, words):
    (reason,) = site_conditions.unmet(condition | {"field": field}, objects)
    assert words in reason


def test_field_selects_an_item_of_a_list():
    condition = OBJECTS | {"field": "status.state[type=Ready].status", "one_of": ["true"]}
    states = [["stray", {"type": "Other", "status": "True"}, {"type": "Ready", "status": ready}] for ready in ("True", "False")]
    assert site_conditions.unmet(condition, disks(*states)) == ["d1 is False"]


def test_reasons_stay_short_and_printable():
    reasons = site_conditions.unmet(ONE_OF, disks(*["\x1b[2J\n" + "x" * 5000] * 3000))
    assert reasons[-1] == "and 2990 more"
    assert all(reason.isprintable() and len(reason) < 120 for reason in reasons)


@pytest.mark.parametrize(
    ("keys", "path"),
    [
        ({"namespace": ""}, "/apis/example.com/v1/disks"),
        ({"api_version": "v1", "resource": "pods", "namespace": "a"}, "/api/v1/namespaces/a/pods"),
    ],
)
def test_objects_are_listed_in_their_group_and_namespace(keys, path):
    assert site_conditions.collection(ONE_OF | keys) == path


def test_pillar_takes_the_usual_spellings_and_null_removes_an_entry(resolve):
    typed = OBJECTS | {"field": ".status.state", "one_of": [True, 3, "a, b"], "timeout_s": "1h", "none_of": None}
    config = resolve({"worker": {"between_waves": {"disks": typed, "former": None}}}, node=None)
    assert config["worker"]["between_waves"] == {"disks": OBJECTS | {"one_of": ["true", "3", "a", "b"], "timeout_s": 3600}}


@pytest.mark.parametrize(
    ("line", "good", "bad"),
    [
        ("none_of: [Off]", "On", "Off"),
        ("none_of: no", "yes", "No"),
        ("none_of: ['Off']", "On", "off"),
        ("one_of: [On]", "On", "Off"),
        ("one_of: [True]", "True", "Unknown"),
        ("none_of: degraded, faulted", "healthy", "faulted"),
        ("none_of: ['degraded,faulted']", "healthy", "faulted"),
        ("none_of: ['1.10']", "1.1", "1.10"),
        ("one_of: [Cluster in healthy state]", "Cluster in healthy state", "healthy"),
        ("one_of: Cluster in healthy state", "Cluster in healthy state", "Cluster"),
    ],
)
def test_condition_means_what_was_written(resolve, line, good, bad):
    config = resolve({"worker": {"between_waves": {"disks": OBJECTS | salt.utils.yaml.safe_load(line)}}}, node=None)
    (reason,) = site_conditions.unmet(config["worker"]["between_waves"]["disks"], disks(good, bad))
    assert reason.startswith("d1 ")


@pytest.mark.parametrize("value", ["010", "0x1F", "1_000", "12:30", "+1", "Off", "True", "10", "'010'"])
def test_number_that_loses_its_spelling_is_named(value):
    losses = spellings.losses(f"kubernetes_controller:\n  worker:\n    between_waves:\n      disks:\n        none_of: [{value}]")
    assert [loss.line for loss in losses] == ([] if value in ("Off", "True", "10", "'010'") else [5])


@pytest.mark.parametrize(
    ("keys", "place", "words"),
    [
        ({"resource": None}, ":resource", "missing"),
        ({"resource": "Volume"}, ":resource", "in the plural"),
        ({"resource": "pods/log"}, ":resource", "in the plural"),
        ({"api_version": "longhorn.io"}, ":api_version", "with its version"),
        ({"api_version": "v1", "resource": "secrets"}, ":resource", "would appear in messages"),
        ({"namespace": "../a"}, ":namespace", "the name of a namespace"),
        ({"field": "{.status.state}"}, ":field", "such as status.phase"),
        ({"one_of": None}, "", "exactly one of one_of, none_of"),
        ({"none_of": ["bad"]}, "", "has one_of and none_of"),
        ({"one_of": []}, ":one_of", "is empty"),
        ({"one_of": [{"a": 1}]}, ":one_of", "expected a text"),
        ({"one_of": [1.10]}, ":one_of", "Quote it"),
        *(({"one_of": None, "none_of": value}, ":none_of", "is empty") for value in ([], ",")),
        *(({"one_of": None, "none_of": value}, ":none_of", "with commas") for value in ("a b", ["a b"], ["a - b"], "a\nb\n")),
        *(({"one_of": None, "none_of": value}, ":none_of", "never match") for value in ("a|b", "a;b", "a*", "!a", ">0", "[a]")),
        *(({"one_of": None, "none_of": value}, ":none_of", "never match") for value in ("\u201ca\u201d", "a\uff0cb")),
        ({"timeout": 5}, ":timeout", "nearest: timeout_s"),
        ({"timeout_s": 0}, ":timeout_s", "more than 0"),
        ({"stable_s": "soon"}, ":stable_s", "a number of seconds"),
        ({"stable_s": 1800}, ":stable_s", "less than timeout_s, which is 1800"),
        ({"stable_s": 2000, "timeout_s": "long"}, ":timeout_s", "a number of seconds"),
    ],
)
def test_bad_condition_gets_one_error_with_its_key(resolve, keys, place, words):
    with pytest.raises(ConfigError) as refusal:
        resolve({"worker": {"between_waves": {"disks": ONE_OF | keys}}}, node=None)
    assert str(refusal.value).count("kubernetes_controller:") == 1
    assert f"kubernetes_controller:worker:between_waves:disks{place}: " in str(refusal.value)
    assert words in str(refusal.value)
