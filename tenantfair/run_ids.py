"""Time-ordered run ids, which keep runs that are claimed together on the same index pages.

Random ids would touch a page for each run, and PostgreSQL logs a page in full at its first change after a
checkpoint (decision 0016). This module imports nothing of the package, because a migration depends on it.
"""

from __future__ import annotations

import os
import time
from uuid import UUID

__all__ = ["new_run_id"]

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
