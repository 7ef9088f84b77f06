"""Notices when no Python code could run in the process, as while one call holds the GIL."""

from __future__ import annotations

import math
import time
from typing import Final

_SHORTEST_FREEZE: Final = 1.0


class Freezes:
    """One thread calls `beat()` several times a second. A longer gap is a freeze."""

    def __init__(self) -> None:
        self.beat_at = time.monotonic()
        self._last_ended_at = -math.inf

    def beat(self) -> None:
        now = time.monotonic()
        if now - self.beat_at > _SHORTEST_FREEZE:
            self._last_ended_at = now
        self.beat_at = now

    def any_since(self, moment: float) -> bool:
        """Return whether the process was frozen after `moment`, also if the next beat is still to come."""
        return time.monotonic() - self.beat_at > _SHORTEST_FREEZE or self._last_ended_at > moment
