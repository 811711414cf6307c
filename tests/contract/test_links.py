"""The places in the manual that a release has printed still exist, because logs, records and tickets keep them."""

import re
import subprocess
import sys

import pytest

from tests.support import ROOT, interface

RELEASES = interface.releases()
LINK = re.compile(r"docs/[\w-]+\.md(?:#[\w-]+)?")
RUNBOOK_SECTION = re.compile(r"""(docs/runbook[\w-]*\.md), ["']([^"'\n]+)["']""")
# These pages are now sections of others. Releases named them only in help texts and comments, and never in a message.
MERGED = {"preflight.md", "salt-settings.md", "validate.md"}
PRINT_CAUSES = "from {} import Cause, Finding; print(*(Finding(c).problem('c1')['runbook'] for c in Cause))"


def anchor(heading):
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def printed_links(root):
    """Return the pages, anchors and runbook sections that the messages, alerts and causes of a formula name."""
    paths = [path for pattern in (*interface.SOURCES, "monitoring/*", "tools/*") for path in root.glob(pattern)]
    text = "\n".join(path.read_text() for path in paths if path.is_file())
    for path in (root / interface.CORE).glob("model/**/causes.py"):
        script = PRINT_CAUSES.format(".".join(path.relative_to(root / "_utils").with_suffix("").parts))
        text += subprocess.check_output([sys.executable, "-c", script], cwd=root / "_utils", text=True)
    return {*LINK.findall(text), *(f"{page}#{anchor(heading)}" for page, heading in RUNBOOK_SECTION.findall(text))}


@pytest.fixture(scope="module")
def targets():
    links = set()
    for page in ROOT.glob("docs/*.md"):
        prose = re.sub(r"^ *```.*?^ *```$", "", page.read_text(), flags=re.M | re.S)
        links.add(f"docs/{page.name}")
        links.update(f"docs/{page.name}#{anchor(heading)}" for heading in re.findall(r"^#+ (.+)$", prose, re.M))
    return links


@pytest.fixture(scope="module")
def former_targets():
    """The invisible anchors that stand for headings which were renamed."""
    pages = ROOT.glob("docs/*.md")
    return {f"docs/{page.name}#{name}" for page in pages for name in re.findall(r'<a id="([\w-]+)">', page.read_text())}


@pytest.mark.parametrize("version", RELEASES)
def test_released_links_resolve(version, targets, former_targets, tmp_path):
    interface.export(RELEASES[version]["commit"], tmp_path)
    links = printed_links(tmp_path)
    assert links
    broken = {link.removeprefix("docs/") for link in links - targets - former_targets}
    assert broken - MERGED == ({"reference.md"} if version == "0.2.0" else set())  # that page is gone since 1.0.0


def test_current_links_resolve_without_the_index(targets):
    links = printed_links(ROOT)
    assert "docs/runbook-etcd.md#an-etcd-member-is-broken-corrupt-data" in links
    assert links - targets == set()
    assert [link for link in links if link.startswith("docs/runbook.md#")] == []


def test_package_has_the_whole_runbook():
    packaged = re.findall(r"^  - docs/(runbook.*)", (ROOT / "FORMULA").read_text(), re.M)
    assert set(packaged) == {page.name for page in ROOT.glob("docs/runbook*.md")}
