"""The rows of a recording as plain values. Times are microseconds since 1970."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple, Self

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
NEVER: Final = 1 << 62


class Snapshot(NamedTuple):
    """The transactions that had committed at one moment."""

    xmax: int
    running: frozenset[int]

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read the text form of `pg_snapshot`."""
        _, xmax, running = text.split(":")
        return cls(int(xmax), frozenset(map(int, filter(None, running.split(",")))))

    def sees(self, xid: int) -> bool:
        return xid < self.xmax and xid not in self.running


class Runs(NamedTuple):
    """`n` more runs (fewer, if negative) are `queued` or `ready` from `at` on, or `claimed` since `at`."""

    scope: str
    state: str
    queue: str
    at: int
    n: int


class Grant(NamedTuple):
    """Runs of one tenant and queue that were leased or poisoned; `admitted` of them took a free slot."""

    scope: str
    queue: str
    runs: int
    admitted: int


class Grants(NamedTuple):
    """The grants of one statement, in the order of its visits."""

    grants: Sequence[Grant]


class Loan(NamedTuple):
    """The last grants were loans."""


class Options(NamedTuple):
    """A tenant's partition row as it was written."""

    scope: str
    cap: int | None = None
    weight: int = 1
    micros: int | None = None
    burst: int | None = None
    paused: bool = False
    group: str | None = None
    member_turn: int = 0
    queue_turns: Mapping[str, int] | None = None
    epoch: int = 0
    bucket: int = -NEVER

    @property
    def turns(self) -> tuple[int, Mapping[str, int] | None]:
        """Where the tenant stands in its group, for all queues and for each set of queues."""
        return self.member_turn, self.queue_turns


class Position(NamedTuple):
    """A tenant got its position on the ring."""

    scope: str
    position: int


class Nudges(NamedTuple):
    """A position has `n` more nudges for a queue, or for all if that is ''."""

    position: int
    queue: str
    n: int


class Alarm(NamedTuple):
    """A claim took a due alarm."""

    position: int


class Policy(NamedTuple):
    """The domain's limits as they were written."""

    cap: int = 0
    budget: int = 0
    share: str = "starts"
    micros: int | None = None
    burst: int | None = None
    queue_caps: Mapping[str, int] = {}
    paused: bool = False
    paused_queues: Sequence[str] = ()


class Cursor(NamedTuple):
    """The cursor of one set of queues."""

    laps: int
    position: int
    lap_end: int | None
    turn_used: int


class Claim(NamedTuple):
    """The last row of a call. It saw all that `first` sees, and nothing that `last` does not see."""

    first: Snapshot
    last: Snapshot
    ended: int
    now: int
    cutoff: int
    demand: int
    queues: frozenset[str] | None
    before: Cursor
    after: Cursor

    @property
    def lease(self) -> int:
        """How long a claim counts as live. With manual recovery there is no cutoff, and it is `NEVER`."""
        return min(self.now - self.cutoff, NEVER)

    def serves(self, queue: str) -> bool:
        return self.queues is None or queue in self.queues


Change = Runs | Grants | Loan | Options | Position | Nudges | Alarm | Policy | Claim


class Row(NamedTuple):
    """One row of the journal, with its transaction and when that began."""

    xid: int
    began: int
    change: Change


class Record(NamedTuple):
    """A whole recording: the domain at its beginning, the journal, and the runs at its end."""

    opening: Sequence[Change]
    rows: Sequence[Row]
    closing: Sequence[Change]

    def adds_up(self) -> bool:
        """Return whether the opening and the journal make the closing, so that no write escaped them."""
        return _runs((*self.opening, *(row.change for row in self.rows))) == _runs(self.closing)


def decode(kind: str, data: str) -> Change:
    """Return the change that a row of the journal describes."""
    return _DECODERS[kind](*json.loads(data))


def microseconds(text: str | None) -> int:
    """Read a time from JSON. Null is as early as can be."""
    if text is None or text.endswith("infinity"):
        return NEVER if text == "infinity" else -NEVER
    return (datetime.fromisoformat(text) - _EPOCH) // timedelta(microseconds=1)


def _claim(call: Any, last: str, ended: str, before: Any, after: Any) -> Claim:
    first, request = call
    return Claim(
        first=Snapshot.parse(first),
        last=Snapshot.parse(last),
        ended=microseconds(ended),
        now=microseconds(request["now"]),
        cutoff=microseconds(request["expired_before"]),
        demand=request["demand"],
        queues=request["queues"] and frozenset(request["queues"]),
        before=Cursor(*before),
        after=Cursor(*after),
    )


def _runs(changes: Iterable[Change]) -> Counter[tuple[object, ...]]:
    found: Counter[tuple[object, ...]] = Counter()
    for change in changes:
        if isinstance(change, Runs):
            found[change[:-1]] += change.n
    return found


_DECODERS: Final[dict[str, Callable[..., Change]]] = {
    "runs": lambda scope, state, queue, at, n: Runs(scope, state, queue, microseconds(at), n),
    "grants": lambda *grants: Grants([Grant(*grant) for grant in grants]),
    "loan": Loan,
    "options": lambda *values: Options._make([*values[:-1], microseconds(values[-1])]),
    "position": Position,
    "nudges": Nudges,
    "alarm": Alarm,
    "policy": Policy,
    "claim": _claim,
}
