"""Loads the demo's SQL files."""

from pathlib import Path

_FOLDER = Path(__file__).with_name("sql")


def load_sql(name: str) -> str:
    """Return the SQL in the file `name`."""
    return (_FOLDER / f"{name}.sql").read_text()
