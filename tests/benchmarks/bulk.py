"""Bulk: 50,000 runs of one tenant in, finished and deleted; and one by one in one transaction."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial

from tests.benchmarks import seeds
from tests.benchmarks.bench import Bench
from tests.benchmarks.rows import FLOOR, OWN_FLOOR, make_row
from tests.benchmarks.rows import at_most as most
from tests.benchmarks.server import Connection, connect

TRIGGERS = "triggers"
SIZES = (5_000, 50_000)

_STEPS = ("in", "finished", "deleted")
_WHOLE = 1.5
_SINGLES = 2.0
# A statement cannot be cut into short turns, so it has more of them.
_PAIRS_PER_ROUND = 3
_TURN_STATEMENTS = 250

_JOB: Mapping[str, str] = {
    "in": "INSERT INTO job (id, tenant, payload) SELECT n, 't0', 'x' FROM generate_series(1, {n}) AS n",
    "finished": "UPDATE job SET state = 2",
    "deleted": "DELETE FROM job",
    "one": "INSERT INTO job (id, tenant, payload) VALUES (%s, 't0', 'x')",
    "finish one": "UPDATE job SET state = 2 WHERE id = %s",
}
_RUN: Mapping[str, str] = {
    "in": "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at)"
    " SELECT 't0', 'bulk', now() FROM generate_series(1, {n})",
    "finished": "UPDATE tenantfair_run SET status = 'completed', wake_at = NULL, finished_at = now()",
    "deleted": "DELETE FROM tenantfair_run",
    "one": "INSERT INTO tenantfair_run (tenant_id, task_path, wake_at, retry_limit)"
    " VALUES ('t0', 'bulk', now(), least(3, %s))",
    "finish one": "UPDATE tenantfair_run SET status = 'completed', wake_at = NULL, finished_at = now()"
    " WHERE id = (SELECT min(id) + %s - 1 FROM tenantfair_run)",
}
_STATEMENTS = {FLOOR: _JOB, OWN_FLOOR: _RUN, TRIGGERS: _RUN}

Sessions = Mapping[str, Connection]
# Milliseconds by step and variant.
Times = dict[str, dict[str, float]]


def run_bulk(bench: Bench) -> None:
    for size in SIZES[-1:] if bench.quick else SIZES:
        bench.say(f"bulk: {size:,} in one statement")
        pairs = bench.rounds * (1 if bench.quick else _PAIRS_PER_ROUND)
        samples = [_sample(bench, partial(_whole, size=size)) for _ in range(pairs)]
        for step in _STEPS:
            found = [sample[step] for sample in samples]
            bench.add(
                make_row(
                    "bulk",
                    f"{size:,} {step}",
                    found,
                    TRIGGERS,
                    unit="ms",
                    target=most(_WHOLE, "own_ratio") if size == SIZES[-1] else None,
                    through="one SQL statement",
                )
            )
    number = 2_000 if bench.quick else 10_000
    bench.say(f"bulk: {number:,} one by one")
    samples = [_sample(bench, partial(_one_by_one, number=number)) for _ in range(bench.rounds)]
    for step in ("in", "finished"):
        found = [sample[step] for sample in samples]
        bench.add(
            make_row(
                "bulk",
                f"{number:,} one by one {step}",
                found,
                TRIGGERS,
                unit="ms",
                target=most(_SINGLES, "own_ratio"),
                through="SQL statements in one transaction",
            )
        )


def _sample(bench: Bench, measure: Callable[[Sessions], Times]) -> Times:
    """Measure with a database for each variant, all at hand, so that they can take turns."""
    with ExitStack() as stack:
        stack.enter_context(bench.databases.without_autovacuum())
        sessions = {}
        for variant in _STATEMENTS:
            name = stack.enter_context(bench.databases.copy(seeds.EMPTY))
            sessions[variant] = stack.enter_context(connect(bench.databases.url(name)))
        sessions[OWN_FLOOR].execute("ALTER TABLE tenantfair_run DISABLE TRIGGER USER")
        return measure(sessions)


def _whole(sessions: Sessions, size: int) -> Times:
    return {
        step: {
            variant: _ms(session, _STATEMENTS[variant][step].format(n=size))
            for variant, session in sessions.items()
        }
        for step in _STEPS
    }


def _one_by_one(sessions: Sessions, number: int) -> Times:
    times: Times = {}
    places = range(1, number + 1)
    for step, statement in (("in", "one"), ("finished", "finish one")):
        spent = times[step] = {variant: _ms(session, "BEGIN") for variant, session in sessions.items()}
        for first in range(0, number, _TURN_STATEMENTS):
            for variant, session in sessions.items():
                for place in places[first : first + _TURN_STATEMENTS]:
                    spent[variant] += _ms(session, _STATEMENTS[variant][statement], place)
        for variant, session in sessions.items():
            spent[variant] += _ms(session, "COMMIT")
    return times


def _ms(session: Connection, statement: str, *values: int) -> float:
    start = time.perf_counter()
    session.execute(statement, values)
    return (time.perf_counter() - start) * 1e3
