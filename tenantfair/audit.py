"""Records who changed a limit, acted on many runs or reaped leases.

Triggers record the changes of the policy and of tenants' limits, so raw SQL is recorded too. They learn the
actor from `attributed()`, and otherwise name the database role.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar
from typing import Any, Final
from uuid import UUID

from django.db.models import Func, TextField

from tenantfair.db import Database
from tenantfair.exceptions import InvalidOption
from tenantfair.models import AuditEntry
from tenantfair.run_ids import new_run_id
from tenantfair.utils.context_variables import override

__all__ = ["acting_as"]

_LONGEST_ACTOR: Final = 255
_ACTOR: Final = Func(function="tenantfair_actor", output_field=TextField())
_actor: Final[ContextVar[str]] = ContextVar("tenantfair_actor", default="")


@contextmanager
def acting_as(actor: str) -> Iterator[None]:
    """Record the changes made inside the block as those of `actor`. Raises `InvalidOption` for a bad name."""
    with override(_actor, validate_actor(actor)):
        yield


def acting_as_given(actor: str | None) -> AbstractContextManager[None]:
    """Return `acting_as(actor)`; with None, the current actor stays."""
    return nullcontext() if actor is None else acting_as(actor)


def current_actor() -> str | None:
    """Return the actor of the innermost `acting_as()` block, if any."""
    return _actor.get() or None


def validate_actor(actor: object) -> str:
    """Return `actor` if it is printable text of at most 255 characters; else raise `InvalidOption`."""
    if (
        not isinstance(actor, str)
        or not actor.strip()
        or not actor.isprintable()
        or len(actor) > _LONGEST_ACTOR
    ):
        raise InvalidOption("actor", f"an actor is a printable name of 1..{_LONGEST_ACTOR} characters")
    return actor


def as_actor(name: str) -> str:
    """Return a user's name in a form that `acting_as()` accepts."""
    return "".join(char if char.isprintable() else "?" for char in name.strip())[:_LONGEST_ACTOR] or "?"


@contextmanager
def attributed(using: str) -> Iterator[None]:
    """Open an atomic block whose changes the database records as those of the current actor."""
    actor = _actor.get()
    database = Database(using)
    with database.read_committed():
        previous = database.value("set_actor", [actor]) if actor else None
        yield
        if previous is not None:
            # The caller's transaction may go on.
            database.execute("set_actor", [previous])


def record(
    action: str,
    *,
    using: str,
    scope_key: str | None = None,
    before: Mapping[str, Any] | None = None,
    after: Mapping[str, Any] | None = None,
    entry_id: UUID | None = None,
) -> AuditEntry:
    """Write one entry for the current actor. `before` and `after` must hold no payload."""
    with attributed(using):
        entry = AuditEntry.objects.using(using).create(
            id=entry_id or new_run_id(),
            actor=_ACTOR,
            action=action,
            scope_key=scope_key,
            before=dict(before or {}),
            after=dict(after or {}),
        )
        entry.refresh_from_db(using=using, fields=["actor"])
    return entry


def record_each(
    action: str, changes: Iterable[tuple[str, Mapping[str, Any], Mapping[str, Any]]], *, using: str
) -> None:
    """Write one entry for each (scope key, before, after), in one statement."""
    with attributed(using):
        AuditEntry.objects.using(using).bulk_create(
            AuditEntry(actor=_ACTOR, action=action, scope_key=scope_key, before=before, after=after)
            for scope_key, before, after in changes
        )
