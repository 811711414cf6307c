"""The references are current, and the README and the site lead to every page, and first to those that everybody needs."""

import itertools
import re
import runpy

import pytest
import yaml

from tests.support import ROOT

PAGES = {f"docs/{path.name}" for path in ROOT.glob("docs/*.md")}
README = (ROOT / "README.md").read_text()
FIRST_PAGES = {page: title for title, page in re.findall(r"^\d+\. \[(.+)\]\((docs/.+)\)$", README, re.M)}


@pytest.fixture(scope="module")
def reference():
    return runpy.run_path(str(ROOT / "docs/tools/commands.py"))["render"]()


def test_command_reference_is_current(reference):
    if (ROOT / "docs/commands.md").read_text() != reference:
        pytest.fail("docs/commands.md is stale. Run: python3 docs/tools/commands.py", pytrace=False)


def test_reference_has_every_command_that_the_manual_runs(reference):
    text = "\n".join((ROOT / page).read_text() for page in PAGES - {"docs/compatibility.md", "docs/commands.md"})
    commands = set(re.findall(r"\bsalt(?:-run|-call)?\s+(?:\S+\s+)?(k8s_\w+\.\w+)", text))
    assert "k8s_health.status" in commands
    assert commands <= set(re.findall(r"^### (.+)$", reference, re.M))


@pytest.fixture(scope="module")
def sidebar():
    """The pages of each section of the site."""
    _, *sections = yaml.safe_load((ROOT / "mkdocs.yml").read_text())["nav"]
    return [pages for section in sections for pages in section.values()]


def test_readme_links_to_every_page_but_those_that_the_runbook_links_to():
    runbook = {f"docs/{name}" for name in re.findall(r"\((runbook-[\w-]+\.md)", (ROOT / "docs/runbook.md").read_text())}
    assert set(re.findall(r"docs/[\w-]+\.md", README)) | runbook == PAGES


def test_sidebar_has_every_page_once_and_under_its_own_title(sidebar):
    entries = [entry for pages in sidebar for entry in pages]
    assert [entry for entry in entries if not isinstance(entry, str)] == []
    assert sorted(entry for entry in entries if entry.startswith("docs/")) == sorted(PAGES)


def test_readme_and_sidebar_begin_with_the_same_nine_pages(sidebar):
    assert (len(FIRST_PAGES), [*FIRST_PAGES]) == (9, sidebar[0])
    assert {page: (ROOT / page).read_text().partition("\n")[0].removeprefix("# ") for page in FIRST_PAGES} == FIRST_PAGES


@pytest.mark.parametrize(("page", "following"), list(itertools.pairwise(FIRST_PAGES)))
def test_each_of_the_first_pages_ends_with_a_link_to_the_next(page, following):
    assert f"]({following.removeprefix('docs/')})" in (ROOT / page).read_text().rpartition("\n\n")[2]


@pytest.mark.parametrize("page", ["README.md", "docs/tour.md", "docs/uninstall.md", *FIRST_PAGES])
def test_samples_fit_90_columns(page):
    samples = re.findall(r"^( *)```[^\n]*\n(.*?)^\1```$", (ROOT / page).read_text(), re.M | re.S)
    assert [line for indent, text in samples for line in text.splitlines() if len(line) - len(indent) > 90] == []


def test_schema_and_pillar_reference_are_current():
    files = runpy.run_path(str(ROOT / "docs/tools/pillar.py"))["render"]()
    stale = [name for name, content in files.items() if (ROOT / name).read_text() != content]
    assert stale == [], "Run: python3 docs/tools/pillar.py"
