"""Gives `on_commit()` callbacks the tenant and the metadata of the block that has added them.

In a transaction, a callback runs after the block. In a `TestCase`, so does one that production runs at once.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any, TypeAlias

from django.conf import settings

from tenantfair.utils.own_connections import own_connections

Scope: TypeAlias = Callable[[], AbstractContextManager[object]]


class Unbound(partial[object]):
    """A commit callback that runs with the tenant that is current at the commit, and not with its block's."""


def _in_transaction() -> list[Any]:
    opened = own_connections() if settings.configured else []
    return [connection for connection in opened if connection.in_atomic_block]


def held_by_test() -> list[Any]:
    """Return this thread's connections whose only transaction is that of a `TestCase`."""
    return [
        connection
        for connection in (_in_transaction() if "django.test" in sys.modules else ())
        if (blocks := getattr(connection, "atomic_blocks", None))
        and getattr(blocks[-1], "_from_testcase", False)
    ]


@contextmanager
def bound_to(scope: Scope, held: list[Any] | None = None, *, kind: str = "tenant") -> Iterator[None]:
    """Have the callbacks that the block leaves to open transactions, or to `held`, run in `scope()`.

    Of the blocks of one `kind`, only the innermost counts.
    """
    counts = {each: len(each.run_on_commit) for each in (_in_transaction() if held is None else held)}
    try:
        yield
    finally:
        for connection, count in counts.items():
            connection.run_on_commit[count:] = [
                (savepoints, _bound(callback, scope, kind), *rest)
                for savepoints, callback, *rest in connection.run_on_commit[count:]
            ]


def until_schema_changes(tenant_id: str | None) -> Callable[[], str | None]:
    """Return a function that gives `tenant_id`, except in a schema of django-tenants entered since."""
    began = [(each, getattr(each, "tenant", None)) for each in held_by_test()]
    return lambda: tenant_id if all(getattr(each, "tenant", None) is was for each, was in began) else None


def _bound(callback: Callable[[], object], scope: Scope, kind: str) -> Callable[[], object]:
    inner = callback
    while type(inner) is _Bound and inner._kind != kind:
        inner = inner._callback
    # Ours are wake-ups or `Unbound`, or were bound by an inner block.
    return callback if type(inner).__module__.startswith("tenantfair.") else _Bound(callback, scope, kind)


class _Bound:
    """A callback in a scope. A test can still compare it, and read its attributes."""

    def __init__(self, callback: Callable[[], object], scope: Scope, kind: str) -> None:
        self._callback, self._scope, self._kind = callback, scope, kind
        self.__module__ = getattr(callback, "__module__", __name__)

    def __call__(self) -> object:
        with self._scope(), bound_to(self._scope, kind=self._kind):
            return self._callback()

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return self._callback.__class__

    def __getattr__(self, name: str) -> Any:
        return getattr(vars(self).get("_callback"), name)

    def __repr__(self) -> str:
        return repr(self._callback)

    def __eq__(self, other: object) -> bool:
        return self._callback == other

    def __hash__(self) -> int:
        return hash(self._callback)
