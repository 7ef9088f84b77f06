"""Remembers which aliases have lately refused each task a connection."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterable
from typing import Final

from django.db import DEFAULT_DB_ALIAS

from tenantfair.claim.records import Lease
from tenantfair.db.sqlstates import UNKNOWN_ALIAS

# Longer than a refused run waits, so that its next refusal renews the entry.
_REMEMBERED_SECONDS: Final = 300.0


class Shortages:
    """The refusals of the runs on the database `using`; safe to use from any thread."""

    def __init__(self, using: str) -> None:
        # Any other alias may be one tenant's own database, which must not hold up other tenants' runs.
        self._shared_aliases = {DEFAULT_DB_ALIAS, using, UNKNOWN_ALIAS}
        self._lock = threading.Lock()
        # By task, alias and, unless the alias is shared, tenant.
        self._refused_at: dict[tuple[str, str, str | None], float] = {}

    def note(self, lease: Lease, aliases: Iterable[str]) -> None:
        """Note that `aliases` have refused an attempt."""
        with self._lock:
            for alias in aliases:
                self._refused_at[self._key(lease, alias)] = time.monotonic()

    def aliases(self, lease: Lease) -> tuple[str, ...]:
        """Return the aliases on which an attempt needs a session before its task is called."""
        if not self._refused_at:
            return ()
        with self._lock:
            oldest = time.monotonic() - _REMEMBERED_SECONDS
            self._refused_at = {key: at for key, at in self._refused_at.items() if at > oldest}
            return tuple(key[1] for key in self._refused_at if key == self._key(lease, key[1]))

    def _key(self, lease: Lease, alias: str) -> tuple[str, str, str | None]:
        return lease.task_path, alias, None if alias in self._shared_aliases else lease.tenant_id
