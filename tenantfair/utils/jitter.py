"""Shortens the pauses of timers at random, so that workers that a stall has brought into step drift apart."""

from __future__ import annotations

import os
import random
from typing import Final

# Not the module's own generator, which a project or a task may seed alike in every process.
source: Final = random.Random()  # noqa: S311 - no secret
if hasattr(os, "register_at_fork"):
    # Otherwise all forked task processes would draw the same back-offs.
    os.register_at_fork(after_in_child=source.seed)


def jittered(seconds: float, *, spread: float = 0.25) -> float:
    """Return `seconds` less a random part of at most `spread`. It is never more, so each bound holds."""
    return seconds * (1.0 - spread * source.random())
