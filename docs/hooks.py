"""MkDocs hooks that build the site from pages written to be read in the repository."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

DOCS = Path(__file__).resolve().parent
ROOT = DOCS.parent

_LINK = re.compile(r"(?<=\]\()[^)#:\s]+(?=[)#])")
_TABLE_ROW = re.compile(r"^\|.*", re.MULTILINE)
# A fenced block, or a line of a paragraph that a list follows without a blank line.
_BEFORE_LIST = re.compile(r"^```(?s:.*?)^```$|^(?!- |\d+\. |\s)(?P<line>.+)(?=\n(?:-|1\.) )", re.MULTILINE)
_CODE = re.compile(r"`[^`]+`")
_QUICK_START_LINK = "Begin with the [quick start](../README.md#quick-start).\n"


def on_config(config: MkDocsConfig) -> None:
    """Make each section of the index a section of the navigation."""
    config.nav = [{"Home": "index.md"}]
    for section in (DOCS / "index.md").read_text(encoding="utf-8").split("\n## ")[1:]:
        title, _, text = section.partition("\n")
        pages = dict.fromkeys(path for path in _targets(text, DOCS) if path.suffix == ".md")
        config.nav.append({title: [_uri(page) for page in pages]})


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Add the files outside docs/ that the pages link to, directly or through one another."""
    pages = [Path(file.abs_src_path) for file in files.documentation_pages()]
    while pages:
        page = pages.pop()
        for path in _targets(_with_quick_start(page.read_text(encoding="utf-8")), page.parent):
            if path.is_relative_to(DOCS) or files.get_file_from_path(_uri(path)):
                continue
            unlisted = InclusionLevel.NOT_IN_NAV
            files.append(File.generated(config, _uri(path), abs_src_path=str(path), inclusion=unlisted))
            if path.suffix == ".md":
                pages.append(path)


def on_page_markdown(markdown: str, page: Page, **kwargs: object) -> str:
    """Point links at the files' places in the site, and adapt tables and lists to Python-Markdown.

    Only the manual is searched, and not the other files that it links to.
    """
    source = Path(page.file.abs_src_path)
    if not source.is_relative_to(DOCS):
        page.meta["search"] = {"exclude": True}

    def relocate(link: re.Match[str]) -> str:
        target = (source.parent / link[0]).resolve()
        if not target.is_file():
            return link[0]
        return Path(os.path.relpath(_uri(target), Path(_uri(source)).parent)).as_posix()

    def unescape(row: re.Match[str]) -> str:
        return _CODE.sub(lambda code: code[0].replace(r"\|", "|"), row[0])

    markdown = _with_quick_start(markdown)
    markdown = _BEFORE_LIST.sub(lambda found: found[0] + ("\n" if found["line"] else ""), markdown)
    return _TABLE_ROW.sub(unescape, _LINK.sub(relocate, markdown))


def _with_quick_start(text: str) -> str:
    """Replace the index's link to the README's quick start with that section."""
    if _QUICK_START_LINK not in text:
        return text
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    (section,) = (part for part in readme.split("\n## ") if part.startswith("Quick start\n"))
    return text.replace(_QUICK_START_LINK, "## " + _LINK.sub(r"../\g<0>", section))


def _targets(text: str, folder: Path) -> Iterator[Path]:
    """Yield the files that a text links to. MkDocs reports those that are missing."""
    paths = ((folder / link).resolve() for link in _LINK.findall(text))
    return (path for path in paths if path.is_file())


def _uri(path: Path) -> str:
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    return f"repository/{path.relative_to(ROOT).as_posix()}"
