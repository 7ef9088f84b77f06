"""Makes a recording of what a test does."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tenantfair.certify import Certificate, certify
from tests.support.claims import ClaimDomain, Claimed


class Scene:
    """Plays once when the recording waits for its end, and ends it."""

    def __init__(self, play: Callable[[], Any]) -> None:
        self.play = play
        self.count = 0

    def wait(self, seconds: float) -> None:
        self.play()
        self.count = 1


def certified(play: Callable[[], Any], **options: Any) -> Certificate:
    """The certificate on what `play` does."""
    return certify(stop=Scene(play), **options)


def claim(domain: ClaimDomain, demand: int = 1, **options: Any) -> Claimed:
    """A call as a worker makes it: without a trace, and committed at once."""
    return domain.claim(demand, trace=False, **options)
