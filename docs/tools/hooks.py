"""MkDocs hooks that build the site from pages written to be read in the repository."""

import itertools
import re
import textwrap
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

ROOT = Path(__file__).parents[2]
PAGES = ("*.md", "docs/*.md", "lab/README.md", "tests/README.md", "tests/bench/README.md")
LINK = re.compile(r"\]\(([^)#:\s]+)")
FENCE = re.compile(r"^( *)```(\w*)[^\n]*\n(.*?)^\1```$", re.M | re.S)


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Root the site in the repository, not in docs/, so that links to the README and to source files resolve."""
    pages = {path for pattern in PAGES for path in ROOT.glob(pattern)}
    targets = {(page.parent / link).resolve() for page in pages for link in LINK.findall(page.read_text())}
    sources = pages | {path for path in targets if path.is_file()} | {ROOT / "docs/tools/site.css"}
    site = [file for file in files if file.src_dir != config.docs_dir]  # the theme
    site += [File(str(path.relative_to(ROOT)), str(ROOT), config.site_dir, config.use_directory_urls) for path in sorted(sources)]
    example = f"# pillar.example\n\n```yaml\n{(ROOT / 'pillar.example').read_text()}```\n"
    return Files([*site, File.generated(config, "pillar.example.md", content=example)])


def on_page_markdown(markdown: str, **_: object) -> str:
    """Link to the searchable copy of pillar.example, and adapt code blocks."""
    return FENCE.sub(_code_block, markdown.replace("pillar.example)", "pillar.example.md)"))


def on_page_content(html: str, **_: object) -> str:
    """Give each cell of a table its column's heading, which site.css shows where a phone has no room for columns."""
    return re.sub(r"<table>.*?</table>", _labelled, html, flags=re.S)


def _labelled(match: re.Match[str]) -> str:
    headings = itertools.cycle(re.sub(r'<.*?>|"', "", heading) for heading in re.findall(r"<th\b.*?>(.*?)</th>", match[0]))
    return re.sub(r"<td\b", lambda _: f'<td data-heading="{next(headings)}"', match[0])


def _code_block(match: re.Match[str]) -> str:
    """Rewrite a code block for Python-Markdown, which accepts neither words after the language nor a fence inside a list."""
    indent, language, code = match.groups()
    if indent:
        return "\n" + textwrap.indent(f":::{language or 'text'}\n{textwrap.dedent(code)}", " " * 8)
    return f"```{language}\n{code}```"
