"""Validates tenant ids and tracks the current tenant.

A tenant id is a string in Unicode form NFC, 1..255 bytes of UTF-8, without control characters and without
white space at either end. Triggers hold the database to the same rule (`tenantfair_tenant_is_well_formed`).
An integer or a UUID stands for its usual text. `None` is the tenantless scope, whose scope key is `''`.
"""

from __future__ import annotations

import sys
import threading
import unicodedata
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from enum import Enum
from functools import cache, partial, wraps
from typing import Any, Final, TypeAlias
from uuid import UUID

from tenantfair.exceptions import InvalidTenant
from tenantfair.utils import commit_callbacks
from tenantfair.utils.context_variables import override

__all__ = ["TENANTLESS", "TenantKey", "current_tenant", "tenant", "validate_scope", "validate_tenant"]

TenantKey: TypeAlias = str | int | UUID


class Tenantless(Enum):
    """The type of `TENANTLESS`."""

    TENANTLESS = "tenantless"


# Selects the tenantless scope explicitly, so that a forgotten tenant can be refused.
TENANTLESS: Final = Tenantless.TENANTLESS


class AllTenants(Enum):
    """The type of `ALL_TENANTS`."""

    ALL_TENANTS = "all tenants"


# Lets a call select every tenant's runs, so that a forgotten tenant can be refused.
ALL_TENANTS: Final = AllTenants.ALL_TENANTS

MAX_BYTES: Final = 255
TENANTLESS_SCOPE: Final = ""

# Python's `str.isspace` and PostgreSQL's `\s` disagree with each other and between versions, so the white
# space that may not stand at either end is written out.
_CONTROL_CHARACTERS: Final = frozenset(chr(c) for c in (*range(0x20), *range(0x7F, 0xA0)))
_SPACE_CHARACTERS: Final = "".join(
    map(chr, (0x20, 0xA0, 0x1680, *range(0x2000, 0x200B), 0x2028, 0x2029, 0x202F, 0x205F, 0x3000))
)

_current: ContextVar[str | Callable[[], str | None] | None] = ContextVar("tenantfair_tenant", default=None)
_of_run: ContextVar[str | None] = ContextVar("tenantfair_run_tenant", default=None)


class RequestSource(ABC):
    """A source for `tenant_from()` that answers for the user of a request."""

    # What the project's function has raised for that user, unless it has answered since.
    refusal: Exception | None = None

    @abstractmethod
    def __call__(self) -> str | None:
        """Return the request's tenant."""


@dataclass(frozen=True, slots=True)
class _Block:
    """The source of a `tenant()` block."""

    # None in a block without a tenant.
    tenant_id: str | None

    def __call__(self) -> str | None:
        return self.tenant_id


def validate_tenant(tenant_id: object) -> str:
    """Return a valid `tenant_id` as a plain string; `InvalidTenant` says what is wrong with another."""
    tenant_id = tenant_text(tenant_id)
    if tenant_id == "":
        raise InvalidTenant("a tenant id is not empty; runs.TENANTLESS asks for a run without one")
    try:
        size = len(tenant_id.encode())
    except UnicodeEncodeError as error:
        raise InvalidTenant("a tenant id holds no lone surrogates") from error
    if size > MAX_BYTES:
        raise InvalidTenant(f"a tenant id has at most {MAX_BYTES} bytes of UTF-8, this one has {size}")
    if not _CONTROL_CHARACTERS.isdisjoint(tenant_id):
        raise InvalidTenant("a tenant id holds no control characters")
    if tenant_id.strip(_SPACE_CHARACTERS) != tenant_id:
        raise InvalidTenant("a tenant id neither starts nor ends with white space")
    if not unicodedata.is_normalized("NFC", tenant_id):
        raise InvalidTenant(
            "a tenant id is in Unicode form NFC; unicodedata.normalize('NFC', ...) makes it so"
        )
    if not tenant_id.isascii() and any(map(_may_normalize_differently, tenant_id)):
        raise InvalidTenant("a tenant id holds no characters that this Python's Unicode version lacks")
    return tenant_id


def tenant_text(key: object) -> str:
    """Return a string, an integer or a UUID as plain text; `InvalidTenant` for any other type."""
    # By type, because a lazy object claims to be an instance of whatever it stands for. The methods of the
    # base classes give the value of an Enum's member, not its name.
    kind = type(key)
    if issubclass(kind, str):
        return str.__str__(key)
    if issubclass(kind, UUID):
        return str(key)
    if issubclass(kind, int) and kind is not bool:
        try:
            return int.__repr__(key)
        except ValueError as error:
            raise InvalidTenant(f"a tenant id has at most {MAX_BYTES} digits") from error
    hint = ""
    if key is None:
        hint = "; runs.TENANTLESS asks for a run without one"
    elif hasattr(kind, "pk"):
        hint = "; pass its pk"
    raise InvalidTenant(f"a tenant id is a string, an integer or a UUID, not {kind.__name__}{hint}")


def _may_normalize_differently(character: str) -> bool:
    """Return whether a PostgreSQL with newer Unicode tables could disagree with Python about NFC.

    New emoji and ideographs, from U+1F000 on, neither combine nor decompose.
    """
    return character < "\U0001f000" and unicodedata.category(character) == "Cn"


def validate_scope(tenant_id: object) -> str:
    """Return the scope key of `tenant_id`: `''` for None, else the validated id."""
    return TENANTLESS_SCOPE if tenant_id is None else validate_tenant(tenant_id)


@contextmanager
def tenant(tenant_id: TenantKey | Tenantless) -> Iterator[None]:
    """Make `tenant_id` current in the block and in its `on_commit()` callbacks, but in no other thread."""
    scope = partial(tenant_from, _Block(None if tenant_id is TENANTLESS else validate_tenant(tenant_id)))
    with scope(), commit_callbacks.bound_to(scope):
        yield


def tenant_from(source: str | Callable[[], str | None] | None) -> AbstractContextManager[None]:
    """Do what `tenant()` does with a valid id, or with a function that is asked for one at each use."""
    return override(_current, source)


@cache
def keep_from_new_threads(*others: ContextVar[Any]) -> None:
    """Start threads without a tenant or `others` where they inherit them. A pool's thread serves many."""
    start = threading.Thread.start
    variables: list[ContextVar[Any]] = [_current, _of_run, *others]

    @wraps(start)
    def start_without_tenant(thread: threading.Thread) -> None:
        context = copy_context()
        for variable in variables:
            context.run(variable.set, None)
        context.run(start, thread)

    if getattr(sys.flags, "thread_inherit_context", False):  # from Python 3.14 on
        threading.Thread.start = start_without_tenant  # type: ignore[method-assign, assignment]


def current_tenant() -> str | None:
    """Return the tenant made current by `tenant()`, else that of the running task, else None."""
    return None if is_in_tenantless_block() else chosen_tenant() or _of_run.get() or None


def chosen_tenant() -> str | None:
    """Return the tenant made current by `tenant()`, leaving aside that of the running task."""
    source = _current.get()
    return source() if callable(source) else source


def is_in_tenant_block() -> bool:
    """Return whether the caller has named the current tenant with `tenant()`."""
    return isinstance(_current.get(), _Block)


def is_in_tenantless_block() -> bool:
    """Return whether the caller is inside `tenant(TENANTLESS)`."""
    return isinstance(source := _current.get(), _Block) and source.tenant_id is None


def unless_refused(tenant_id: TenantKey | Tenantless | None) -> TenantKey | Tenantless | None:
    """Return a tenant that the caller has not named, or raise the error that refused the request's user."""
    source = _current.get()
    if isinstance(source, RequestSource) and tenant_id not in (None, "", TENANTLESS):
        source()  # a project's own `default_tenant()` need not have asked about this user
        if source.refusal is not None:
            raise source.refusal
    return tenant_id


def run_scope() -> str | None:
    """Return the scope key of the running task, or None outside a task."""
    return _of_run.get()


def is_tenantless_task() -> bool:
    """Return whether the caller is a task whose run has no tenant, and which has made none current."""
    return _of_run.get() == TENANTLESS_SCOPE and chosen_tenant() is None


def set_run_tenant(tenant_id: str | None) -> None:
    """Set the tenant of the running task for the rest of the current `contextvars` context."""
    _of_run.set(tenant_id or TENANTLESS_SCOPE)


@contextmanager
def run_tenant(tenant_id: str | None) -> Iterator[None]:
    """Give the block the tenant that a run's task has, whichever one the caller has chosen."""
    of_run = _of_run.set(tenant_id or TENANTLESS_SCOPE)
    chosen = _current.set(None if _current.get() is None else tenant_id)
    try:
        with commit_callbacks.bound_to(partial(run_tenant, tenant_id)), callbacks_of_run(tenant_id):
            yield
    finally:
        _current.reset(chosen)
        _of_run.reset(of_run)


def callbacks_of_run(tenant_id: str | None) -> AbstractContextManager[None]:
    """In a `TestCase`, give a run's tenant to the `on_commit()` callbacks that the block adds."""
    return commit_callbacks.bound_to(partial(_after_attempt, tenant_id), commit_callbacks.held_by_test())


@contextmanager
def _after_attempt(tenant_id: str | None) -> Iterator[None]:
    # It is also chosen, because django-tenants' connection has left the run's schema by now.
    with run_tenant(tenant_id), tenant_from(commit_callbacks.until_schema_changes(tenant_id)):
        yield
