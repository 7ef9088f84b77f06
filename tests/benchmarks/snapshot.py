"""W9: somebody holds a snapshot open while 100,000 claims at demand one go by.

"Fresh" is a second copy of the database, in which nobody holds one, and the two take turns: the claims last
minutes, so the machine is no longer the one that they began on.
"""

from __future__ import annotations

import statistics
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial

from tests.benchmarks import seeds, turns
from tests.benchmarks.bench import Bench
from tests.benchmarks.claimers import FACADE, FLOOR, OWN_FLOOR, THROUGH, claimer
from tests.benchmarks.clients import Go
from tests.benchmarks.rows import Row, at_most, make_row
from tests.benchmarks.server import Connection, connect

CLAIMS = 100_000
# A claim steps over what was claimed of its own tenant, so the fewer there are, the more it is.
RINGS = {"1,000 tenants": 1_000, "50 tenants": 50, "one tenant": 1}

_TURN_CALLS = 50
_PAIRS = 10
# For the comparisons: one every two seconds until the recovery is given up.
_SPARE_RUNS = 32_000
_WITHIN = 3.0
_RECOVERED = 1.3
_RECOVERY_SECONDS = 60.0
_LONGEST_SECONDS = 240.0


@dataclass(frozen=True, slots=True)
class Held:
    """After `claims` behind a snapshot: a claim's median in ms, and its ratio to a fresh one.

    `recovery` is in seconds from the release, and is not waited for of a floor.
    """

    claims: int
    p50_ms: float
    growth: float
    recovery: float | None


def run_w9(bench: Bench) -> None:
    measured: dict[str, Held] = {}
    for case, tenants in RINGS.items():
        groups = seeds.many_tenants(tenants, (CLAIMS + _SPARE_RUNS) // tenants)
        template = seeds.make(bench.databases, "seed_w9", groups, _let_none_expire)
        # The floors know no tenants, so theirs are measured once.
        for variant in (FACADE,) if measured else (FLOOR, OWN_FLOOR, FACADE):
            bench.say(f"W9: {variant}, {case}")
            measured[variant] = _measure(bench, template, variant)
        bench.databases.drop(template)
        bench.add(*rows_of(case, measured))


def _let_none_expire(connection: Connection) -> None:
    """These claims last minutes, and to take over an expired one costs more than a new one."""
    connection.execute("UPDATE tenantfair_policy SET lease_seconds = 86400")


@contextmanager
def holding(url: str) -> Iterator[None]:
    """Hold a snapshot of that database until the block ends."""
    with connect(url) as holder:
        holder.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        holder.execute("SELECT count(*) FROM tenantfair_policy")
        yield
        holder.execute("COMMIT")


def _measure(bench: Bench, template: str, variant: str) -> Held:
    with bench.databases.copy(template) as name, bench.databases.copy(template) as control:
        held, fresh = _client(bench, variant, name, 0), _client(bench, variant, control, 1)
        with holding(bench.databases.url(name)):
            claims = _go_by(held)
            p50_ms, growth = compare(held, fresh)
        return Held(claims, p50_ms, growth, _recovery(held, fresh) if variant == FACADE else None)


def _client(bench: Bench, variant: str, database: str, number: int) -> Go:
    call = {
        "claimer": partial(claimer, variant, bench.databases.url(database), 1),
        "runs": _TURN_CALLS,
        "seconds": _LONGEST_SECONDS,
    }
    return bench.clients.prepare(turns.prepare, [call], first=number)


def _go_by(client: Go) -> int:
    """Return how many claims were made: all, or those that there was time for."""
    start, claims = time.monotonic(), 0
    while claims < CLAIMS and time.monotonic() - start < _LONGEST_SECONDS:
        claims += len(_calls(client))
    return claims


def compare(held: Go, fresh: Go) -> tuple[float, float]:
    """Return the median of a claim of `held` in ms, and of its ratio to one of `fresh` in pairs of turns."""
    pairs = [[statistics.median(_calls(client)) for client in (held, fresh)] for _ in range(_PAIRS)]
    return (
        statistics.median(ours for ours, _ in pairs) * 1e3,
        statistics.median(ours / theirs for ours, theirs in pairs),
    )


def _calls(client: Go) -> list[float]:
    (turn,) = client()
    if not turn.calls:
        raise RuntimeError("nothing was claimed")
    return turn.calls


def _recovery(held: Go, fresh: Go) -> float:
    """Return the seconds until a comparison has shown a claim to be about as cheap as a fresh one."""
    start = time.monotonic()
    while compare(held, fresh)[1] > _RECOVERED and time.monotonic() - start < 2 * _RECOVERY_SECONDS:
        time.sleep(2)  # autovacuum needs time of its own: how long it takes is the figure
    return time.monotonic() - start


def rows_of(case: str, measured: Mapping[str, Held]) -> list[Row]:
    """Return the time of a claim, its growth and the recovery, from what each variant came to."""
    row = partial(make_row, "W9", variant=FACADE, demand=1, through=THROUGH[FACADE])
    note = "; ".join(
        f"{variant} stopped by the clock after {held.claims:,} claims"
        for variant, held in measured.items()
        if held.claims < CLAIMS
    )
    p50_ms = {variant: held.p50_ms for variant, held in measured.items()}
    growth = {variant: held.growth for variant, held in measured.items()}
    recovery = {FACADE: measured[FACADE].recovery}
    within = row(f"{case}: the same against fresh", [growth], unit="x", target=at_most(_WITHIN))
    return [
        row(f"{case}: p50 behind a held snapshot", [p50_ms], unit="ms", note=note),
        # What the clock has stopped would have grown on.
        within if measured[FACADE].claims >= CLAIMS else replace(within, met=False),
        row(
            f"{case}: back to {_RECOVERED} x fresh after release",
            [recovery],
            unit="s",
            target=at_most(_RECOVERY_SECONDS),
        ),
    ]
