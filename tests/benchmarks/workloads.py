"""The workloads of `make bench`. Each yields rows; a row without a target is only reported."""

from functools import partial

import psycopg

from tests.benchmarks import workers
from tests.benchmarks.harness import RELEASE
from tests.benchmarks.report import Row, ratio

CALLS = 20
EVERY_OPTION = {"SHARE": "slots", "DEFAULT_RATE": "1000/s", "DEFAULT_BURST": 100, "QUEUE_CAPS": {"mail": 50}}


def _claims(client, demand=8):
    return partial(client.time_claims, demand, CALLS)


def _with_backlog(client, tenants, runs):
    client.seed("t", tenants, max(runs // tenants, 1))
    client.prepare()
    return client


def _rate(milliseconds, runs):
    return [1000 * runs / each for each in milliseconds]


def _first_grant(bench, what, tenants, fill):
    """Ten tenants enqueue while a worker is idle and `tenants` others, made by `fill`, can start nothing."""
    settings = {"DEFAULT_MAX_ACTIVE_RUNS": 1}
    alone, behind, old = bench.ours(**settings), bench.ours(**settings), bench.release(**settings)
    for client in (behind, old):
        fill(client)
        client.prepare()
        client.claim_all()
    alone.prepare()
    sides = [partial(client.first_grant, n) for client, n in ((alone, 10), (behind, 10), (old, 1))]
    results = bench.alternate(*sides, rounds=5)
    alone_ms, behind_ms, old_ms = ([ms for ms, _ in side] for side in results)
    _, calls, old_calls = (max(calls for _, calls in side) for side in results)
    what = f"first grant behind {tenants:,} {what} tenants"
    yield Row(f"{what}, calls", calls, str(calls), f"{RELEASE}: {old_calls:,}", at_most=2)
    yield ratio(what, behind_ms, "the 10 alone", alone_ms, at_most=1.5)
    yield ratio(what, behind_ms, RELEASE, old_ms)
    return behind, old


def capped(bench):
    tenants = bench.size(10_000)
    sides = yield from _first_grant(bench, "capped", tenants, lambda client: client.seed("c", tenants, 3))

    def after_writes(client):
        client.seed("c", tenants, 1)
        return client.first_grant(1)[0]

    new, old = bench.alternate(*(partial(after_writes, client) for client in sides), rounds=2)
    yield ratio("the same just after each capped tenant has enqueued", new, RELEASE, old)


def dormant(bench):
    tenants = bench.size(100_000)
    yield from _first_grant(bench, "dormant", tenants, lambda client: client.seed("d", tenants, 1, 0, 24))


def steady(bench):
    sides = [side(DEFAULT_MAX_ACTIVE_RUNS=4) for side in (bench.ours, bench.release)]
    for client in sides:
        _with_backlog(client, 200, 20_000).claim_all()
    results = bench.alternate(*(partial(client.time_refills, 8, CALLS) for client in sides))
    new, old = (_rate(side, 8) for side in results)
    yield ratio("200 tenants at a cap of 4, 8 runs finish at a time", new, RELEASE, old, "runs/s", at_least=2)


def backlog(bench):
    for tenants, who in ((1, "1 tenant"), (2000, "2,000 tenants")):
        runs = bench.size(50_000, least=6000)
        sides = [_with_backlog(client, tenants, runs) for client in (bench.ours(), bench.release())]
        for demand, least in ((1, 0.8), (8, 0.8), (32, 0.7)):
            results = bench.alternate(*(_claims(client, demand) for client in sides), rounds=20)
            new, old = (_rate(side, demand) for side in results)
            yield ratio(f"{who}, demand {demand}", new, RELEASE, old, "runs/s", at_least=least)


def depth(bench):
    few, many = bench.size(10_000, least=1000), bench.size(1_000_000)
    small, large = bench.alternate(*(_claims(_with_backlog(bench.ours(), 1000, n), 1) for n in (few, many)))
    yield ratio(f"{many:,} queued runs of 1,000 tenants, demand 1", large, f"{few:,}", small, at_most=1.3)


def writes(bench):
    sides = bench.ours(), bench.release()
    new, old = bench.alternate(*(partial(client.time_enqueues, 50) for client in sides))
    yield ratio("enqueue one run", new, RELEASE, old, at_most=1.15)
    runs = bench.size(5000)
    results = bench.alternate(*(partial(client.enqueue_backlog, runs) for client in sides), rounds=5)
    bulk_new, bulk_old = (_rate(side, runs) for side in results)
    for client in sides:
        client.prepare()
    new, old = bench.alternate(*(partial(client.time_finishes, 32) for client in sides))
    yield ratio("finish one run", new, RELEASE, old, at_most=1.15)
    yield ratio(f"enqueue {runs:,} runs at once", bulk_new, RELEASE, bulk_old, "runs/s")


def options(bench):
    for tenants in (100, bench.size(10_000, least=200)):
        runs = max(4 * tenants, bench.size(40_000, least=2000))
        plain, unused, used = bench.ours(), bench.ours(QUEUE_CAPS={"mail": 50}), bench.ours(**EVERY_OPTION)
        unused.set_options("other", 100)
        used.set_options("t", tenants)
        for client in (plain, unused):
            _with_backlog(client, tenants, runs)
        for priority, queue in ((0, "default"), (5, "mail")):
            used.seed("t", tenants, runs // tenants // 2, priority, 0, queue)
        used.prepare({"queues": ["default", "mail"], "reserve": 2})
        none, idle, every = bench.alternate(_claims(plain), _claims(unused), _claims(used), rounds=40)
        yield ratio(f"every option in use, {tenants:,} tenants", every, "no option", none, at_most=1.5)
        yield ratio(f"options set but not used, {tenants:,} tenants", idle, "no option", none, at_most=1.05)


def priority(bench):
    future = bench.size(100_000)
    plain, behind = bench.ours(), bench.ours()
    behind.seed("t", 1, future, 50, 24)
    sides = [_claims(_with_backlog(client, 1, 6000)) for client in (plain, behind)]
    none, many = bench.alternate(*sides)
    yield ratio(f"behind {future:,} future runs of a higher priority", many, "none", none, at_most=1.3)


def cancel(bench):
    runs, client = bench.size(50_000), bench.ours()
    batched, bare = bench.alternate(
        *(partial(client.time_cancel, runs, each) for each in (False, True)), rounds=4
    )
    yield ratio(f"cancel {runs:,} runs of one tenant", batched, "one UPDATE", bare, at_most=3)


def clients(bench):
    first = _with_backlog(bench.ours(), 2000, bench.size(50_000, least=8000))
    everyone = [first, *(bench.beside(first) for _ in range(7))]
    for client in everyone[1:]:
        client.prepare()

    def together(number):
        for client in everyone[:number]:
            client.send("claim_span", 8, 80 // number)
        starts, ends = zip(*(client.receive() for client in everyone[:number]), strict=True)
        return 8 * 80 / (max(ends) - min(starts))

    one, four, eight = bench.alternate(*(partial(together, number) for number in (1, 4, 8)), rounds=15)
    yield ratio("4 clients claim at once", four, "1 client", one, "runs/s")
    yield ratio("8 clients claim at once", eight, "1 client", one, "runs/s")


def snapshot(bench):
    calls = bench.size(320)
    fresh, held = (_with_backlog(bench.ours(), 1, 32 * calls + 1000) for _ in range(2))
    with psycopg.connect(held.environment["BENCH_URL"]) as holder:
        holder.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
        holder.execute("SELECT 1")
        for client in (fresh, held):
            client.time_claims(32, calls)
        without, behind = bench.alternate(_claims(fresh, 1), _claims(held, 1), rounds=10)
    yield ratio(f"1 tenant, {32 * calls:,} runs after an open snapshot", behind, "no snapshot", without)


def worker(bench):
    sides = (partial(workers.measure, bench, client) for client in (bench.ours(), bench.release()))
    (rate, wait), (old_rate, old_wait) = workers.compare(bench, *sides)
    yield ratio(f"no-op runs, {workers.SLOTS} threads", rate, RELEASE, old_rate, "runs/s")
    yield ratio("enqueue to start", wait, RELEASE, old_wait)


def recording(bench):
    client, runs = bench.ours("recording"), bench.size(2_000, least=20)
    sides = (partial(client.time_drain, runs, workers.SLOTS, on) for on in (True, False))
    # Many short rounds, because a machine's speed drifts by more than the target within a long one.
    on, off = bench.alternate(*sides, rounds=30)
    yield ratio(f"drain {runs:,} no-op runs and record the activity", on, "no reports", off, at_most=1.05)


def isolation(bench):
    client = bench.ours("isolation")
    for task, what in (("noop", "no-op"), ("use_thread_local", "thread-local"), ("query", "one query")):
        sides = (partial(client.cpu_per_run, task, bench.size(1000, least=20), on) for on in (True, False))
        on, off = bench.alternate(*sides, rounds=3)
        yield ratio(f"worker CPU for a run: {what}", on, "no resets", off)


_JUDGED = (capped, dormant, steady, backlog, depth, writes, options, priority, cancel, recording)
WORKLOADS = {each.__name__: each for each in (*_JUDGED, clients, snapshot, worker, isolation)}
