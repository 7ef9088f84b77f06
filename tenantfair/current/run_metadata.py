"""Tracks the metadata that new runs get: that of the running task, and that of `metadata()` blocks.

It is kept as JSON text, so that no reader can change it for another. None stands for an empty object.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

from tenantfair.core import payloads
from tenantfair.exceptions import InvalidPayload
from tenantfair.tenants import TENANTLESS_SCOPE, run_scope
from tenantfair.utils import commit_callbacks
from tenantfair.utils.context_variables import override

MAX_BYTES: Final = 4096


class _Current(NamedTuple):
    """What the blocks have `given`, and the `whole` with that of the run, which only its tenant may get."""

    given: str | None
    whole: str | None
    scope_key: str | None


current: Final[ContextVar[_Current | None]] = ContextVar("tenantfair_metadata", default=None)


@contextmanager
def metadata(**values: Any) -> Iterator[None]:
    """Give these values to the runs that the block and its `on_commit()` callbacks enqueue.

    Raises `InvalidPayload` unless they are JSON, and with the current metadata have at most 4 KiB.
    """
    given, whole, scope_key = current.get() or (None, None, None)
    with _entered(_Current(merged(given, values), merged(whole, values), scope_key)):
        yield


def current_metadata() -> dict[str, Any]:
    """Return a copy of the running task's metadata, with that of the `metadata()` blocks merged over it."""
    if (found := current.get()) is None:
        return {}
    # A task may call the receivers of another tenant's run.
    return decoded(found.whole if run_scope() in (None, found.scope_key) else found.given)


def for_new_run(tenant_id: str | None, *own: Mapping[str, Any] | None) -> str | None:
    """Return the metadata of a new run of this tenant, with `own` merged over what is current."""
    if (found := current.get()) is None:
        return merged(None, *own)
    return merged(found.whole if found.scope_key == (tenant_id or TENANTLESS_SCOPE) else found.given, *own)


def of_run(tenant_id: str | None, text: str | None) -> AbstractContextManager[None]:
    """Return the context in which a stored run's metadata is current."""
    return nullcontext() if text is None else _entered(_Current(None, text, tenant_id or TENANTLESS_SCOPE))


def merged(text: str | None, *others: Mapping[str, Any] | None) -> str | None:
    """Return `text` with the keys of `others` in place of its own. Raises `InvalidPayload`."""
    values = None
    for other in others:
        if other is None:
            continue
        # So many keys are above the limit already.
        given = dict(islice(other.items(), MAX_BYTES)) if isinstance(other, Mapping) else None
        if given is None or not all(isinstance(key, str) for key in given):
            raise InvalidPayload("metadata is a mapping whose keys are strings")
        values = (values or decoded(text)) | given
    return payloads.encode(values, what="metadata", own_limit=MAX_BYTES) if values else text


def decoded(text: str | None) -> dict[str, Any]:
    """Return the object in `text`. Anything else, which only raw SQL can store, counts as an empty one."""
    with suppress(ValueError, RecursionError):
        if text and isinstance(values := json.loads(text), dict):
            return values
    return {}


@contextmanager
def _entered(new: _Current) -> Iterator[None]:
    with override(current, new), commit_callbacks.bound_to(partial(override, current, new), kind="metadata"):
        yield
