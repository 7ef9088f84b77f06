"""How long to wait, and whether to log, after the nth failure in a row."""

from __future__ import annotations

import random

_FIRST_SECONDS = 0.05
_LOGGED = 10


def backoff(failures: int, *, longest: float) -> float:
    """Return a pause in seconds: doubling from 50 ms to `longest`, with jitter, never zero."""
    ceiling = min(longest, _FIRST_SECONDS * 2.0 ** min(failures, 30))
    return random.uniform(ceiling / 2, ceiling)  # noqa: S311 - jitter


def is_logged(failures: int) -> bool:
    """Return whether to log this failure: each of the first ten, then every tenth."""
    return failures <= _LOGGED or failures % _LOGGED == 0
