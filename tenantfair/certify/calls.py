"""Splits the journal into the calls, in their order, and the other transactions around each."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from tenantfair.certify.record import Change, Claim, Grant, Grants, Loan, Row


@dataclass(slots=True)
class Batch:
    """The grants of one statement of a call, and what the call wrote until the next one."""

    grants: Sequence[Grant]
    changes: list[Change] = field(default_factory=list)
    is_loan: bool = False


@dataclass(slots=True)
class Call:
    """One committed call, with the changes of other transactions.

    `earlier` were committed since the last call and before this one began, `during` while it ran.
    `uncommitted` had begun and were committed later, so their rows may have been locked.
    """

    claim: Claim
    batches: list[Batch]
    earlier: list[Change]
    during: list[Change]
    uncommitted: list[Change]


def split(rows: Sequence[Row]) -> tuple[list[Call], list[Change]]:
    """Return the calls, and what other transactions committed after the last of them."""
    # Row numbers by transaction. A call takes those before its last row; the rest are other writes.
    numbers: defaultdict[int, list[int]] = defaultdict(list)
    claims = []
    for number, row in enumerate(rows):
        if isinstance(row.change, Claim):
            claims.append((row.xid, row.change, numbers.pop(row.xid, [])))
        else:
            numbers[row.xid].append(number)

    def changes(xids: Iterable[int]) -> list[Change]:
        # A row is numbered while its lock is held, so the numbers are in the order of the changes.
        return [rows[number].change for number in sorted(n for xid in xids for n in numbers[xid])]

    calls = []
    coming = deque(sorted(numbers))
    begun: set[int] = set()
    for own_xid, claim, own in claims:
        while coming and (coming[0] < claim.last.xmax or rows[numbers[coming[0]][0]].began <= claim.ended):
            begun.add(coming.popleft())
        others = begun - {own_xid}
        earlier = set(filter(claim.first.sees, others))
        seen = set(filter(claim.last.sees, others))
        begun -= seen
        batches = _batches(rows[number].change for number in own)
        calls.append(Call(claim, batches, changes(earlier), changes(seen - earlier), changes(others - seen)))
    return calls, changes([*begun, *coming])


def _batches(changes: Iterable[Change]) -> list[Batch]:
    batches = [Batch(())]
    for change in changes:
        if isinstance(change, Grants):
            batches.append(Batch(change.grants))
        elif isinstance(change, Loan):
            batches[-1].is_loan = True
        else:
            batches[-1].changes.append(change)
    return batches
