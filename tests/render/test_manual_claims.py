"""The manual's figures, examples and advice agree with their sources."""

import re

import pytest

from tests.support import ROOT

NUMBER = re.compile(r"\d+(?:[.,]\d+)*(?: s\b)?")


def sections(page):
    """Return the text below each second-level heading, by its anchor."""
    parts = [part.partition("\n") for part in re.split(r"^## ", (ROOT / page).read_text(), flags=re.M)[1:]]
    return {heading.lower().replace(" ", "-"): text for heading, _, text in parts}


@pytest.mark.parametrize("row", re.findall(r"^\| .*", sections("README.md")["figures"], re.M)[1:])
def test_readme_figure_is_in_the_section_that_it_links_to(row):
    (anchor,) = re.findall(r"\(docs/performance\.md#([\w-]+)\)", row)
    figures = set(NUMBER.findall(row.split("|")[2]))
    assert figures
    assert figures <= set(NUMBER.findall(sections("docs/performance.md")[anchor]))


def test_examples_name_nothing_of_the_lab():
    pages = [ROOT / "README.md", ROOT / "pillar.example", *ROOT.glob("docs/*.md")]
    lab_names = re.compile(r"\btap0\b|\b10\.8\.0\.10\b|/srv/checkout|kubernetes-controller-lab")
    assert [(page.name, name) for page in pages for name in lab_names.findall(page.read_text())] == []


def test_bug_report_asks_for_the_support_archive():
    assert "salt-run k8s_rollout.support" in sections("CONTRIBUTING.md")["report-a-problem"]


RELEASES = sections("CHANGELOG.md")
UPDATES = pytest.mark.parametrize("release", [name for name in RELEASES if name != "0.1.0"])  # nothing came before that one


@UPDATES
def test_release_begins_with_one_paragraph_and_its_upgrade_steps(release):
    summary, *parts = RELEASES[release].split("\n### ")
    assert re.fullmatch(r"\n(?:[^-|#\n].*\n){1,5}", summary)
    headings = [part.partition("\n")[0] for part in parts]
    assert headings == ["Upgrade steps", *(name for name in ("Security", "Added", "Changed", "Fixed") if name in headings)]


@UPDATES
def test_release_has_few_upgrade_steps(release):
    """What only some installations need belongs in the table below the steps, or under a heading of its own."""
    steps = RELEASES[release].partition("### Upgrade steps")[2].partition("\n#")[0]
    assert 1 <= len(re.findall(r"^(?:-|\d+\.) ", steps, re.M)) <= 5
