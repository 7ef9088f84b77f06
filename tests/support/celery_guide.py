"""The steps and recipes of docs/celery.md, for the tests that follow them."""

from tests.support.docs_pages import DOCS, Block, blocks, section

GUIDE = DOCS / "celery.md"


def _blocks(heading: str, language: str) -> list[Block]:
    text = section(GUIDE, heading)
    return [block for block in blocks(GUIDE) if block.language == language and block.text in text]


def commands() -> list[str]:
    """Return the commands of the switch. The first installs, and the last starts the worker."""
    return [command for block in _blocks("Switch", "sh") for command in block.commands]


def snippet(heading: str, index: int = 0) -> str:
    """Return a Python block under a heading, by default the first."""
    return _blocks(heading, "python")[index].text
