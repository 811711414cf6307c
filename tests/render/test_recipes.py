"""Node tests run the recipes of the manual as written. These tests check, without nodes, that each one is still found."""

import re

import pytest

from tests.support import ROOT

FENCE = re.compile(r"^( *)```(\S[^\n]*)\n(.*?)^\1```$", re.M | re.S)
PAGE = re.compile(r'"((?:docs/[\w-]+|README)\.md)"')
LOOKUP = re.compile(
    r'(?:\b(?:blocks|docs|entries)\[|\brecipe\(|\bfirst\(entries, |\bwords(?:\.partition\(" "\)\[2\])? == )"([^"]+)"'
)
RESTORE_LOOKUP = re.compile(r'\.run\("(\w+: [\w ,]+)"\)')
PATHS = sorted([*ROOT.glob("tests/system/test_*.py"), *ROOT.glob("tests/support/nodes/*.py")])
SOURCES = {path.name: path.read_text() for path in PATHS}
READERS = ("new_master", "installation")  # the modules that open pages for the tests that import them
LOOKUPS = sorted(
    (name, label)
    for name, source in SOURCES.items()
    if PAGE.search(source) or "another_master" in source
    for label in {*LOOKUP.findall(source), *RESTORE_LOOKUP.findall(source)}
)


def blocks(page):
    return [(info, body) for _, info, body in FENCE.findall((ROOT / page).read_text())]


def labels(page):
    """Return the names by which a test can ask for a block: its info string, with or without language, or its heading."""
    infos = [info for info, _ in blocks(page)]
    sections = re.split(r"^##+ ", (ROOT / page).read_text(), flags=re.M)[1:]
    headings = [section.partition("\n")[0] for section in sections if "\n```bash" in section]
    return {*infos, *(info.partition(" ")[2] for info in infos), *headings}


def test_lookups_are_detected():
    assert {
        ("test_bare_members.py", "replace: master"),
        ("test_bare_recovery.py", "new: master"),
        ("test_bare_expired.py", "expired: master"),
        ("test_runbook.py", "Salt is down"),
    } <= set(LOOKUPS)


@pytest.mark.parametrize(("name", "label"), LOOKUPS)
def test_named_recipe_exists(name, label):
    imported = [
        f"{module}.py" for module in READERS if re.search(rf"^from tests.support.nodes.*\b{module}\b", SOURCES[name], re.M)
    ]
    pages = [page for source in (name, *imported) for page in PAGE.findall(SOURCES[source])]
    assert label in {known for page in pages for known in labels(page)}


@pytest.mark.parametrize(
    ("page", "pattern", "count"),
    [
        ("docs/install.md", r"\Abash on-master", 3),
        ("docs/install.md", r"\Ayaml file=", 2),
        ("docs/masterless.md", r"\Abash masterless", 3),
        ("docs/masterless.md", r"\Ayaml file=", 3),
        ("docs/networking.md", r"kubectl.*10\.96\.0\.0/16", 1),
        ("docs/networking.md", r"service_cidr: 10\.96\.0\.0/16", 1),
        ("docs/cis.md", r"\Abash\n\./kube-bench", 1),
        ("docs/monitoring.md", r"\Ayaml\n.*^schedule:", 1),
    ],
)
def test_recipes_found_by_content_or_position(page, pattern, count):
    matches = [info for info, body in blocks(page) if re.search(pattern, f"{info}\n{body}", re.M | re.S)]
    assert len(matches) == count


def test_benchmark_finds_the_haproxy_configuration():
    assert "\n```\n# /etc/haproxy/haproxy.cfg\n" in (ROOT / "docs/endpoint.md").read_text()
