"""Chooses the database of a call, and searches all of them for a run.

Each alias of `TENANTFAIR["DATABASES"]` is a fairness domain of its own, and the host's
`DATABASE_FOR_TENANT` assigns tenants to them. Without those settings there is one, `TENANTFAIR["DATABASE"]`.
That map can be ahead of a tenant's move or behind it: `placement` says where a tenant is.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar, cast
from uuid import UUID

from asgiref.sync import iscoroutinefunction
from django.conf import settings as django_settings
from django.db import Error, InterfaceError, connections
from django.utils.module_loading import import_string

from tenantfair.conf import get_settings
from tenantfair.conf.values import SETTING
from tenantfair.db import Database, sqlstates
from tenantfair.db.dedicated import reading_within
from tenantfair.db.transactions import has_broken_transaction
from tenantfair.exceptions import (
    ConfigurationError,
    DatabasesUnavailable,
    RunBusy,
    RunNotFound,
    UnknownDatabase,
)
from tenantfair.utils.quantities import shown

T = TypeVar("T")

# When each alias last failed to answer a search for a run, by `time.monotonic()`.
_failed_at: Final[dict[str, float]] = {}
# How long `ask()` waits for a database, how long it then skips one that has timed out, and until when.
_WAIT_SECONDS: Final = 3
_SKIP_SECONDS: Final = 30
_silent_until: Final[dict[str, float]] = {}


class InTransit(RunBusy):
    """An action of `search()` met a run that a move has frozen. A reader passes what it read as `copy`."""

    def __init__(self, run_id: UUID, copy: Any = None) -> None:
        self.copy = copy
        super().__init__(run_id)


def default(using: str | None = None) -> Database:
    """Return the database `using`, or else `TENANTFAIR["DATABASE"]`. Any alias is accepted."""
    return Database(using or get_settings().database)


def get(using: str | None = None) -> Database:
    """Return what `default()` does; raise `UnknownDatabase` or `SchemaMismatch` if it cannot hold runs."""
    return Database(aliases(using)[0]).require_postgresql()


def of_tenant(scope_key: str | None, using: str | None = None) -> Database:
    """Return the database that `for_tenant()` names; raise `SchemaMismatch` unless it is PostgreSQL."""
    return Database(for_tenant(scope_key, using)).require_postgresql()


def aliases(using: str | None = None) -> tuple[str, ...]:
    """Return `using` alone, or else all the databases, with `TENANTFAIR["DATABASE"]` first."""
    return (known(using),) if using else get_settings().aliases


def known(alias: str) -> str:
    """Return `alias`; raise `UnknownDatabase` if DATABASES is set and neither it nor a backend names it."""
    listed = get_settings().databases
    if listed and alias not in listed and alias not in backends_aliases().values():
        raise UnknownDatabase(alias, f"{shown(alias)} is not in {SETTING}['DATABASES'] = {list(listed)}")
    return alias


def backends_aliases() -> dict[str, object]:
    """Return the database of each task backend that has one of its own, by the backend's alias."""
    entries = getattr(django_settings, "TASKS", {}).items()
    return {name: alias for name, entry in entries if (alias := entry.get("OPTIONS", {}).get("database"))}


def for_tenant(scope_key: str | None, using: str | None = None) -> str:
    """Return `using`, or else the alias of a valid tenant id. The tenantless scope is on `DATABASE`.

    Raises `UnknownDatabase` for an alias outside the list. Errors of the host's callable pass through.
    """
    if using:
        return known(using)
    settings = get_settings()
    if not scope_key or settings.database_for_tenant is None:
        return settings.database
    alias = load_map(settings.database_for_tenant)(scope_key)
    if not isinstance(alias, str) or alias not in settings.aliases:
        # Without the tenant's id, because this message may be logged.
        raise UnknownDatabase(
            alias,
            f"{SETTING}['DATABASE_FOR_TENANT'] returned {shown(alias)},"
            f" which is not in {SETTING}['DATABASES'] = {list(settings.aliases)}",
        )
    return alias


def load_map(path: str) -> Callable[[str], object]:
    """Import the callable that `DATABASE_FOR_TENANT` names, or raise `ConfigurationError`."""
    try:
        function: Callable[[str], object] = import_string(path)
    except ImportError as error:
        raise ConfigurationError(f"{SETTING}['DATABASE_FOR_TENANT'] cannot be imported: {error}") from error
    if not callable(function) or iscoroutinefunction(function):
        raise ConfigurationError(f"{SETTING}['DATABASE_FOR_TENANT'] must name a synchronous callable")
    return function


def search(action: Callable[[str], T], using: str | None = None) -> T:
    """Return what `action` returns on the first database where it does not raise `RunNotFound`.

    A database that does not answer is skipped, and asked last in later searches. If no other has the run,
    its error is raised, because the run may be there. A frozen copy counts only if no database has another:
    it can be read, and a write to it raises `RunBusy`.
    """
    candidates = sorted(aliases(using), key=lambda alias: _failed_at.get(alias, 0.0))
    errors: dict[str, Exception] = {}
    frozen: InTransit | None = None
    # Twice, because a run that is being moved can pass from a later database to an earlier one.
    for alias in [*candidates, *candidates[:-1]]:
        if isinstance(errors.get(alias), Error):
            continue
        try:
            answer = action(alias)
        except InTransit as error:
            frozen = frozen if frozen is not None and error.copy is None else error
        except RunNotFound as error:
            errors[alias] = error
        except Error as error:
            if len(candidates) == 1 or not can_skip(error):
                raise
            errors[alias], _failed_at[alias] = error, time.monotonic()
        else:
            _failed_at.pop(alias, None)
            return answer
    if frozen is None or any(isinstance(error, Error) for error in errors.values()):
        raise max(errors.values(), key=lambda error: isinstance(error, Error))
    if frozen.copy is None:
        raise frozen
    return cast(T, frozen.copy)


def on_each(action: Callable[[str], T], using: str | None = None) -> dict[str, T]:
    """Call `action` with each alias in turn, and return the results by alias.

    With several databases, one that does not answer is skipped, and `DatabasesUnavailable` is raised at
    the end. Any other error ends the loop.
    """
    return on_these(action, aliases(using))


def on_these(action: Callable[[str], T], chosen: Sequence[str]) -> dict[str, T]:
    """Do what `on_each()` does, for the given aliases."""
    results: dict[str, T] = {}
    errors: dict[str, Error] = {}
    for alias in chosen:
        try:
            results[alias] = action(alias)
        except Error as error:
            if len(chosen) == 1 or not can_skip(error):
                raise
            errors[alias] = error
    if errors:
        raise DatabasesUnavailable(list(errors), list(results)) from next(iter(errors.values()))
    return results


def ask(alias: str, read: Callable[[], T]) -> T | None:
    """Return what `read` finds on a database that the call can do without; None after an error or a timeout.

    An error that has ended a transaction of the caller's is raised.
    """
    began = time.monotonic()
    if began < _silent_until.get(alias, 0.0):
        return None
    connection = connections[alias]
    was_idle = connection.connection is not None and connection.autocommit
    try:
        with reading_within(_WAIT_SECONDS, alias):
            return read()
    except (Error, AssertionError) as error:  # the latter is from a test case that does not allow this alias
        if has_broken_transaction(error):
            raise
        if time.monotonic() - began >= _WAIT_SECONDS - 1:
            _silent_until[alias] = time.monotonic() + _SKIP_SECONDS
        elif was_idle and sqlstates.is_disconnect(error):
            # The server may have restarted since this connection was last used.
            connection.close()
            return ask(alias, read)
        return None


def can_skip(error: BaseException) -> bool:
    """Return whether a call may go on without the database that has raised `error`."""
    return is_unreachable(error) and not has_broken_transaction(error)


def is_unreachable(error: BaseException) -> bool:
    """Return whether `error` says that a database is down or takes no writes."""
    return isinstance(error, InterfaceError) or sqlstates.is_unavailable(error)
