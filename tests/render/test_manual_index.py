"""The command reference is current, and the README and the site's navigation list every page."""

import re
import runpy

import pytest

from tests.support import ROOT

PAGES = {f"docs/{path.name}" for path in ROOT.glob("docs/*.md")}


@pytest.fixture(scope="module")
def reference():
    return runpy.run_path(str(ROOT / "docs/tools/commands.py"))["render"]()


def test_command_reference_is_current(reference):
    if (ROOT / "docs/commands.md").read_text() != reference:
        pytest.fail("docs/commands.md is stale. Run: python3 docs/tools/commands.py", pytrace=False)


def test_reference_has_every_command_that_the_manual_runs(reference):
    text = "\n".join((ROOT / page).read_text() for page in PAGES - {"docs/compatibility.md", "docs/commands.md"})
    commands = set(re.findall(r"\bsalt(?:-run|-call)?\s+(?:\S+\s+)?(k8s_\w+\.\w+)", text))
    aliases = {"k8s_snapshot.save"}  # for the update from 0.1.0
    assert "k8s_health.status" in commands
    assert commands - aliases <= set(re.findall(r"^### (.+)$", reference, re.M))


@pytest.mark.parametrize("index", ["README.md", "mkdocs.yml"])
def test_every_page_is_listed(index):
    assert set(re.findall(r"docs/[\w-]+\.md", (ROOT / index).read_text())) == PAGES


def test_schema_and_pillar_reference_are_current():
    files = runpy.run_path(str(ROOT / "docs/tools/pillar.py"))["render"]()
    stale = [name for name, content in files.items() if (ROOT / name).read_text() != content]
    assert stale == [], "Run: python3 docs/tools/pillar.py"
