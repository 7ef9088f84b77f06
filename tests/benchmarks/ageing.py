"""Claims after 100,000 runs behind an old snapshot, with autovacuum on and the README's settings."""

from functools import partial

import psycopg

from tests.benchmarks.report import ratio
from tests.support.releases import LAST_RELEASE

RUNS = 100_000


def _age(bench, clients, function):
    """Hold a snapshot on each client's database until the scope ends, and let the runs pass."""
    bench.autovacuum()
    for client in clients:
        session = bench.cleanup.enter_context(psycopg.connect(client.environment["BENCH_URL"]))
        session.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        session.execute("SELECT 1")
        client.send(function, bench.size(RUNS, least=500))
    for client in clients:
        client.receive()
    return f"after {bench.size(RUNS, least=500):,} runs behind a snapshot"


def _columns(sides):
    return [list(zip(*side, strict=True)) for side in sides]


def beside_the_release(bench):
    with bench.scope():
        fresh, *sides = bench.quick_start(), bench.quick_start(), bench.quick_start(released=True)
        fresh.pass_single_runs(500)
        when = _age(bench, sides, "pass_single_runs")
        for who, prefix in (("a quiet tenant", None), ("one of the 500 tenants", "t")):
            runs = (partial(each.single_runs, prefix) for each in (fresh, *sides))
            young, new, old = _columns(bench.alternate(*runs, rounds=10))
            yield ratio(f"the claim of {who} {when}", new[0], LAST_RELEASE, old[0])
            yield ratio("the same", new[0], "a new database", young[0])
            target = None if prefix else 3
            yield ratio("its whole run", new[1], "a new database", young[1], "buffers", at_most=target)
    with bench.scope():
        fresh, *sides = bench.quick_start(), bench.quick_start(), bench.quick_start(released=True)
        fresh.pass_a_flood(100)
        when = _age(bench, sides, "pass_a_flood")
        young, new, old = bench.alternate(*(each.time_beside_the_flood for each in (fresh, *sides)))
        yield ratio(f"a claim of ten beside a flood {when}", new, LAST_RELEASE, old, at_most=1.1)
        yield ratio("the same", new, "a new database", young)


def beside_procrastinate(bench):
    ours, theirs = bench.quick_start(), bench.rival("procrastinate")
    when = _age(bench, (ours, theirs), "pass_single_runs")
    new, other = bench.alternate(lambda: ours.single_runs(None)[0], theirs.time_single_claims, rounds=10)
    yield ratio(f"the claim of a quiet tenant {when}", new, "procrastinate", other, at_most=1)
