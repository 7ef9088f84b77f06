"""How the worker's threads wait: for a wake-up, or for a while after a failure."""

from __future__ import annotations

import threading
import time
from typing import Final

from tenantfair.utils.jitter import jittered

_FIRST_BACKOFF: Final = 0.05
_LOGGED_FAILURES: Final = 10


class Wakeup:
    """Lets any thread wake or stop the thread that waits on it.

    A thread with further conditions to wait for uses `changed` itself.
    """

    def __init__(self) -> None:
        self.changed = threading.Condition()
        self.is_requested = False
        self.is_stopped = False
        # When `notify()` was last called, until the waiting thread has acted on that.
        self.notified_at: float | None = None

    def request(self) -> None:
        """End the current wait, or else the next one. Requests do not add up."""
        with self.changed:
            self.is_requested = True
            self.changed.notify()

    def notify(self) -> None:
        """Tell the waiting thread that a notification has arrived. It decides when to act on that."""
        with self.changed:
            self.notified_at = time.monotonic()
            self.changed.notify()

    def stop(self) -> None:
        """End the current wait and all later ones."""
        with self.changed:
            self.is_stopped = True
            self.changed.notify()

    def wait(self, seconds: float | None) -> bool:
        """Wait for a request, at most `seconds` unless that is None. Return False once stopped."""
        with self.changed:
            self.changed.wait_for(lambda: self.is_requested or self.is_stopped, seconds)
            self.is_requested = False
            return not self.is_stopped


def backoff(failures: int, *, longest: float) -> float:
    """Return the seconds to wait after `failures` in a row: doubling from 50 ms to `longest`, with jitter."""
    ceiling = min(longest, _FIRST_BACKOFF * 2.0 ** min(failures, 30))
    return jittered(ceiling, spread=0.5)


def is_logged(failures: int) -> bool:
    """Return whether to log the last of `failures` in a row: each of the first ten, then every tenth."""
    return failures <= _LOGGED_FAILURES or failures % _LOGGED_FAILURES == 0
