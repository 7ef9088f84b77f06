"""One process with many dispatchers, told by its input what to do; it answers with counts, as JSON lines.

start      start all, and answer when each has polled
wake       request a poll of each, and answer when each has polled again
stop       end all, answer, and end
"""

from __future__ import annotations

import json
import sys
import threading
import time
from collections import Counter
from functools import partial
from typing import Any

import django

_LONGEST_SECONDS = 120.0


class Crowd:
    """Dispatchers with one thread each; what they are granted, they hold."""

    def __init__(self, size: int) -> None:
        from tenantfair import claim
        from tenantfair.signals import claim_observed
        from tests.support.worker_parts import DispatcherRig

        self.results: Counter[str] = Counter()
        self.polls = [0] * size
        self._changed = threading.Condition()
        claim_observed.connect(self._observe)
        self._claiming = self.most_claiming = 0
        claim.claim_due = partial(self._count_claim, claim.claim_due)
        self._rigs = [DispatcherRig(threads=1, worker_id="crowd") for _ in range(size)]
        own = self._rigs[0].context.connections
        own.probe()
        for rig in self._rigs:
            rig.context.connections = own
        self.dispatchers = [rig.dispatcher for rig in self._rigs]
        for index, dispatcher in enumerate(self.dispatchers):
            self._count_polls(index, dispatcher)
        self._threads = [threading.Thread(target=one.run, daemon=True) for one in self.dispatchers]

    @property
    def launched(self) -> list[str]:
        return [str(lease.run_id) for rig in self._rigs for lease in rig.launched]

    def _count_polls(self, index: int, dispatcher: Any) -> None:
        poll = dispatcher._step_safely

        def counted() -> None:
            poll()
            with self._changed:
                self.polls[index] += 1
                self._changed.notify_all()

        dispatcher._step_safely = counted

    def _count_claim(self, claim_due: Any, *args: Any, **kwargs: Any) -> Any:
        with self._changed:
            self._claiming += 1
            self.most_claiming = max(self.most_claiming, self._claiming)
        try:
            return claim_due(*args, **kwargs)
        finally:
            with self._changed:
                self._claiming -= 1

    def _observe(self, *, result: str, **_: Any) -> None:
        self.results[result] += 1

    def start(self) -> None:
        for thread in self._threads:
            thread.start()
        self._until_polled([1] * len(self.polls))

    def wake(self) -> None:
        wanted = [count + 1 for count in self.polls]
        for dispatcher in self.dispatchers:
            dispatcher.wake()
        self._until_polled(wanted)

    def stop(self) -> None:
        for dispatcher in self.dispatchers:
            dispatcher.stop()
        deadline = time.monotonic() + _LONGEST_SECONDS
        for thread in self._threads:
            thread.join(max(0.0, deadline - time.monotonic()))

    def _until_polled(self, wanted: list[int]) -> None:
        with self._changed:
            if not self._changed.wait_for(
                lambda: all(have >= want for have, want in zip(self.polls, wanted, strict=True)),
                timeout=_LONGEST_SECONDS,
            ):
                raise RuntimeError(f"{sum(self.polls)} polls, {sum(wanted)} wanted")


def main() -> None:
    django.setup()
    crowd = Crowd(int(sys.argv[1]))
    for line in sys.stdin:
        getattr(crowd, line.strip())()
        answer = {
            "results": crowd.results,
            "launched": crowd.launched,
            "polls": sum(crowd.polls),
            "most_claiming": crowd.most_claiming,
        }
        print(json.dumps(answer), flush=True)
        if line.strip() == "stop":
            return


if __name__ == "__main__":
    main()
