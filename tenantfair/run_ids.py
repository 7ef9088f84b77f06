"""Time-ordered run ids, which keep runs that are claimed together on the same index pages.

Random ids would touch a page for each run, and PostgreSQL logs a page in full at its first change after a
checkpoint (decision 0016). This module imports nothing of the package, because a migration depends on it.
"""

from __future__ import annotations

import os
import time
from datetime import datetime
from uuid import UUID

from django.utils.crypto import salted_hmac

_VERSION_AND_VARIANT = 0x7 << 76 | 0b10 << 62


def new_run_id() -> UUID:
    """Return a new version 7 UUID (RFC 9562).

    It holds 48 bits of milliseconds since 1970, 12 bits of the millisecond's fraction and 62 random bits. It
    reveals when the run was created, but cannot be guessed.
    """
    milliseconds, nanoseconds = divmod(time.time_ns(), 1_000_000)
    fraction = nanoseconds * 4096 // 1_000_000
    random = int.from_bytes(os.urandom(8)) >> 2
    return UUID(int=milliseconds << 80 | fraction << 64 | random | _VERSION_AND_VARIANT)


def derived_run_id(moment: datetime, name: str) -> UUID:
    """Return the one version 7 UUID of `name` at `moment`. It cannot be guessed without SECRET_KEY."""
    digest = salted_hmac("tenantfair.run_ids", f"{name}:{moment.timestamp()}", algorithm="sha256").digest()
    return UUID(
        int=int(moment.timestamp() * 1000) << 80 | int.from_bytes(digest[:8]) >> 2 | _VERSION_AND_VARIANT
    )
