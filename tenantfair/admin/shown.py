"""The database that the current page shows, and the addresses that name it.

With one database nothing is named. With several, `database_views` sets the alias for each request.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from time import monotonic
from typing import Any, Final, TypeVar

from django.contrib.admin.views.main import ChangeList
from django.db import Error
from django.http import QueryDict

from tenantfair import databases
from tenantfair.conf import get_settings
from tenantfair.db.dedicated import reading_within

T = TypeVar("T")

PARAMETER: Final = "database"
# How long a page waits for another database, and how long it then leaves a silent one alone.
_WAIT_SECONDS: Final = 3
_SKIP_SECONDS: Final = 30

_shown: Final[ContextVar[str | None]] = ContextVar("tenantfair_admin_database", default=None)
_silent_until: Final[dict[str, float]] = {}


def shown_database() -> str:
    """Return the alias that the current page shows and acts on."""
    return _shown.get() or get_settings().database


def is_one_of_many() -> bool:
    """Return whether there are other databases than the one shown."""
    return len(databases.aliases()) > 1


@contextmanager
def showing(alias: str) -> Iterator[None]:
    """Make the admin's querysets, writes and links use `alias` inside the block."""
    token = _shown.set(alias)
    try:
        yield
    finally:
        _shown.reset(token)


def with_database(url: str, alias: str | None = None) -> str:
    """Return `url` on `alias`, or on the database that is shown. With one database it stays as it is."""
    if not url or not is_one_of_many():
        return url
    path, _, query = url.partition("?")
    parameters = QueryDict(query, mutable=True)
    parameters[PARAMETER] = alias or shown_database()
    return f"{path}?{parameters.urlencode()}"


def on_others(read: Callable[[], T]) -> dict[str, T | None]:
    """Return what `read` returns while each other database is shown; None where one fails or is too slow."""
    return {alias: _read_on(alias, read) for alias in databases.aliases() if alias != shown_database()}


def _read_on(alias: str, read: Callable[[], T]) -> T | None:
    began = monotonic()
    if began < _silent_until.get(alias, 0.0):
        return None
    try:
        with showing(alias), reading_within(_WAIT_SECONDS, alias):
            return read()
    except Error:
        if monotonic() - began >= _WAIT_SECONDS - 1:
            _silent_until[alias] = monotonic() + _SKIP_SECONDS
        return None


class DatabaseChangeList(ChangeList):
    """A list that keeps the database in its links and forms, and does not take it for a filter."""

    def get_filters_params(self, params: Any = None) -> Any:
        lookups = super().get_filters_params(params)
        if is_one_of_many():
            lookups.pop(PARAMETER, None)
        return lookups
