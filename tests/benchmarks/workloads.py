"""The workloads of `make bench`. Each yields rows; a row without a target is only reported.

Most workloads run the working tree beside the last release. Some also compare it with an easier case.
"""

import sys
from functools import partial
from statistics import median

from tests.benchmarks import ageing, logs, short_runs, workers
from tests.benchmarks.computing import computing
from tests.benchmarks.fairness import THREADS
from tests.benchmarks.figures import figures
from tests.benchmarks.fleet import fleet, full, sizing
from tests.benchmarks.fleet_changes import changes
from tests.benchmarks.harness import NotRun
from tests.benchmarks.monitoring import by_task, lateness
from tests.benchmarks.payloads import payloads
from tests.benchmarks.report import Row, ratio
from tests.benchmarks.rivals import start_redis
from tests.benchmarks.wide import turns, ways, wide
from tests.support.releases import LAST_RELEASE

CALLS = 20
# How much slower than the last release a result may be. `noise` shows whether a machine is steady enough.
NOISE = 0.1
EVERY_OPTION = {"SHARE": "slots", "DEFAULT_RATE": "1000/s", "DEFAULT_BURST": 100, "QUEUE_CAPS": {"mail": 50}}
QUEUE_OPTIONS = {
    "no queue option": {},
    "turns for their queue": {"QUEUE_TURNS": ["default"]},
    "turns for an empty queue": {"QUEUE_TURNS": ["slow"]},
    "a shared cap that is not reached": {"QUEUE_LIMITS": {"default": {"cap": 10_000}}},
}


def _time_row(what, new, old):
    return ratio(what, new, LAST_RELEASE, old, at_most=1 + NOISE)


def _rate_row(what, new, old):
    return ratio(what, new, LAST_RELEASE, old, "runs/s", at_least=1 - NOISE)


def _rates(sides, runs):
    """Turn each side's milliseconds for `runs` runs into runs a second."""
    return [[1000 * runs / each for each in milliseconds] for milliseconds in sides]


def _claims(client, demand=8):
    return partial(client.time_claims, demand, CALLS)


def _with_backlog(client, tenants, runs):
    client.seed("t", tenants, max(runs // tenants, 1))
    client.prepare()
    return client


def noise(bench):
    sides = [_with_backlog(bench.release(), 2000, 6000) for _ in range(2)]
    first, second = bench.alternate(*map(_claims, sides), rounds=20)
    yield ratio(f"claims of {LAST_RELEASE} beside itself", first, LAST_RELEASE, second)


def _first_grant(bench, what, tenants, fill):
    """Ten tenants enqueue while a worker is idle and `tenants` others, made by `fill`, can start nothing."""
    alone, sides = bench.ours(DEFAULT_MAX_ACTIVE_RUNS=1), bench.both(DEFAULT_MAX_ACTIVE_RUNS=1)
    for client in sides:
        fill(client)
        client.prepare()
        client.claim_all()
    alone.prepare()
    results = bench.alternate(*(partial(client.first_grant, 10) for client in (alone, *sides)), rounds=15)
    alone_ms, new_ms, old_ms = ([ms for ms, _ in side] for side in results)
    _, calls, old_calls = (max(calls for _, calls in side) for side in results)
    what = f"first grant behind {tenants:,} {what} tenants"
    yield Row(f"{what}, calls", calls, str(calls), f"{LAST_RELEASE}: {old_calls:,}", at_most=2)
    yield _time_row(what, new_ms, old_ms)
    yield ratio(what, new_ms, "the 10 alone", alone_ms, at_most=1.5)
    return sides


def capped(bench):
    tenants = bench.size(10_000)
    sides = yield from _first_grant(bench, "capped", tenants, lambda client: client.seed("c", tenants, 3))

    def after_writes(client):
        client.seed("c", tenants, 1)
        milliseconds = client.first_grant(1)[0]
        client.claim_all()
        return milliseconds

    without, new, old = bench.alternate(
        lambda: sides[0].first_grant(1)[0], *(partial(after_writes, client) for client in sides), rounds=5
    )
    what = f"first grant just after {tenants:,} capped tenants enqueued"
    yield _time_row(what, new, old)
    yield ratio(what, new, "without the enqueues", without, at_most=3)


def cancelled(bench):
    tenants = bench.size(100_000)

    def after_cancel(client):
        client.seed("c", tenants, 1)
        client.cancel_all()
        return client.first_grant(1)[0]

    sides = bench.both()
    for client in sides:
        client.prepare()
    new, old = bench.alternate(*(partial(after_cancel, client) for client in sides), rounds=2)
    yield _time_row(f"first grant just after the runs of {tenants:,} tenants were cancelled", new, old)


def dormant(bench):
    tenants = bench.size(100_000)
    yield from _first_grant(bench, "dormant", tenants, lambda client: client.seed("d", tenants, 1, 0, 24))


def steady(bench):
    sides = bench.both(DEFAULT_MAX_ACTIVE_RUNS=4)
    for client in sides:
        _with_backlog(client, 200, 20_000).claim_all()
    times = bench.alternate(*(partial(client.time_refills, 8, CALLS) for client in sides))
    yield _rate_row("200 tenants at a cap of 4, 8 runs finish at a time", *_rates(times, 8))


def backlog(bench):
    for tenants, who in ((1, "1 tenant"), (2000, "2,000 tenants")):
        sides = [_with_backlog(client, tenants, bench.size(50_000, least=6000)) for client in bench.both()]
        for demand in (1, 4, 8, 32):
            times = bench.alternate(*(_claims(client, demand) for client in sides), rounds=20)
            yield _rate_row(f"{who}, demand {demand}", *_rates(times, demand))


def busy(bench):
    """Each tenant has a backlog and two runs in progress, so all of them borrow."""
    sizes = (3, bench.size(100, least=4), bench.size(1000, least=5))
    for name, settings in QUEUE_OPTIONS.items():
        with bench.scope():
            sides = []
            for tenants in sizes:
                for client in bench.both(SHARE="slots", **settings):
                    _with_backlog(client, tenants, 20 * tenants + 400).hold_runs(2 * tenants)
                    sides.append(partial(client.time_busy_claims, 10, 6))
            times = bench.alternate(*sides, rounds=8, warm_up=False)
        for tenants, new, old in zip(sizes, times[::2], times[1::2], strict=True):
            yield ratio(
                f"a claim among {tenants:,} busy tenants, {name}", new, LAST_RELEASE, old, at_most=1.05
            )


def depth(bench):
    few, many = bench.size(10_000, least=1000), bench.size(1_000_000)
    sides = [
        _with_backlog(bench.ours(), 1000, few),
        *(_with_backlog(each, 1000, many) for each in bench.both()),
    ]
    shallow, new, old = bench.alternate(*(_claims(client, 1) for client in sides))
    what = f"{many:,} queued runs of 1,000 tenants, demand 1"
    yield _time_row(what, new, old)
    yield ratio(what, new, f"{few:,}", shallow, at_most=1.3)


def writes(bench):
    sides, runs = bench.both(), bench.size(5000)
    yield _time_row("enqueue one run", *bench.alternate(*(partial(each.time_enqueues, 50) for each in sides)))
    times = bench.alternate(*(partial(client.enqueue_backlog, runs) for client in sides), rounds=10)
    yield _rate_row(f"enqueue {runs:,} runs at once", *_rates(times, runs))
    for client in sides:
        client.prepare()
    yield _time_row("finish one run", *bench.alternate(*(partial(each.time_finishes, 32) for each in sides)))


def ends(bench):
    """What a run without `on_end` pays for it, in the two statements that can end a run."""
    sides = [_with_backlog(client, 2000, bench.size(50_000, least=6000)) for client in bench.both()]

    def cycle(client):
        return sum(map(median, client.time_cycles(4, CALLS, True)))

    new, old = bench.alternate(*(partial(cycle, client) for client in sides), rounds=60)
    yield ratio("a worker claims and finishes 4 runs without on_end", new, LAST_RELEASE, old, at_most=1.03)


def options(bench):
    for tenants in (100, bench.size(10_000, least=200)):
        runs = max(4 * tenants, bench.size(40_000, least=2000))
        plain, unused, sides = bench.ours(), bench.ours(QUEUE_CAPS={"mail": 50}), bench.both(**EVERY_OPTION)
        unused.set_options("other", 100)
        for client in (plain, unused):
            _with_backlog(client, tenants, runs)
        for client in sides:
            client.set_options("t", tenants)
            for priority, queue in ((0, "default"), (5, "mail")):
                client.seed("t", tenants, runs // tenants // 2, priority, 0, queue)
            client.prepare({"queues": ["default", "mail"], "reserve": 2})
        none, unused_ms, new, old = bench.alternate(*map(_claims, (plain, unused, *sides)), rounds=20)
        what = f"every option in use, {tenants:,} tenants"
        yield _time_row(what, new, old)
        yield ratio(what, new, "no option", none)
        yield ratio(
            f"options set but not used, {tenants:,} tenants", unused_ms, "no option", none, at_most=1 + NOISE
        )


def queue_caps(bench):
    """Yield what the tenants' own caps in a queue cost, beside the same cap for all in the last release."""
    ours, released = bench.ours(QUEUE_CAPS={"default": 1}), bench.release(QUEUE_CAPS={"default": 3})
    ours.configure_tenants("t", 1000, {"queue_caps": {"default": 3}})
    for what, sides, most in (
        ("a claim, 1,000 tenants with their own cap in a queue", (ours, released), 1.1),
        ("a plain claim", bench.both(), 1.05),
    ):
        new, old = bench.alternate(*(_claims(_with_backlog(each, 1000, 20_000)) for each in sides), rounds=40)
        yield ratio(what, new, LAST_RELEASE, old, at_most=most)
    new, old = bench.alternate(*(partial(each.time_enqueues, 50) for each in sides), rounds=40)
    yield ratio("one enqueue", new, LAST_RELEASE, old, at_most=1.05)


def queue_rates(bench):
    """Yield what a quiet tenant's claim costs beside tenants that all wait for their rates in a queue."""
    sides = [bench.ours(QUEUE_RATES={"default": "1/d"}) for _ in range(2)]
    for client, tenants in zip(sides, (bench.size(1000), 10), strict=True):
        client.seed("t", tenants, 5)
        client.configure_tenants("free", 10, {"queue_rates": {"default": {"rate": "1000/s", "burst": 1000}}})
        client.prepare()
        client.claim_all()
    results = bench.alternate(*(partial(client.first_grant, 10) for client in sides), rounds=15)
    many, few = ([ms for ms, _ in side] for side in results)
    yield ratio("first grant beside 1,000 tenants that wait for a rate", many, "ten", few, at_most=1.2)


def priority(bench):
    future, plain, sides = bench.size(100_000), bench.ours(), bench.both()
    for client in sides:
        client.seed("t", 1, future, 50, 24)
    none, new, old = bench.alternate(*(_claims(_with_backlog(each, 1, 6000)) for each in (plain, *sides)))
    what = f"behind {future:,} future runs of a higher priority"
    yield _time_row(what, new, old)
    yield ratio(what, new, "none", none, at_most=1.3)


def cancel(bench):
    runs, (ours, release) = bench.size(20_000), bench.both()
    sides = ((ours, False), (release, False), (ours, True))
    new, old, bare = bench.alternate(
        *(partial(client.time_cancel, runs, is_bare) for client, is_bare in sides), rounds=5
    )
    what = f"cancel {runs:,} runs of one tenant"
    yield _time_row(what, new, old)
    yield ratio(what, new, "one UPDATE", bare, at_most=3)


def batch(bench):
    few, many = 1000, bench.size(100_000, least=1200)
    plain, *sides = (bench.ours() for _ in range(4))
    plain.seed("t", 1, few)
    for client, members, left in zip(sides, (few, many, many), (few, many, few), strict=True):
        client.seed_batch(members, left)
    for client in (plain, *sides):
        client.prepare()
    # The 31 rounds finish 992 runs, so no side reaches its next stage.
    alone, small, first, last = bench.alternate(
        *(partial(each.time_finishes, 32) for each in (plain, *sides))
    )
    for what, large in (("first", first), ("last", last)):
        yield ratio(f"finish one of the {what} of {many:,} members", large, f"of {few:,}", small, at_most=1.3)
    yield ratio(f"finish one of {few:,} members", small, "a run outside a batch", alone)
    some = min(5000, many)
    peaks = zip(("enqueue", "read"), plain.batch_memory(some), plain.batch_memory(many), strict=True)
    for what, less, more in peaks:
        yield ratio(f"memory to {what} {many:,} members", [more], f"{some:,}", [less], "MB", at_most=1.3)


def keys(bench):
    long, short = bench.ours(), bench.ours()
    for client, length in ((long, bench.size(100_000)), (short, 10)):
        client.enqueue_keyed(length)
        client.prepare()
    behind_many, behind_few = bench.alternate(long.time_handovers, short.time_handovers)
    yield ratio(
        f"passing a key on, {bench.size(100_000):,} runs behind",
        behind_many,
        "10 behind",
        behind_few,
        at_most=1.1,
    )


def clients(bench):
    def together(claimers):
        for client in claimers:
            client.send("claim_span", 4, 80 // len(claimers))
        starts, ends = zip(*(client.receive() for client in claimers), strict=True)
        return 4 * 80 / (max(ends) - min(starts))

    sides = []
    for first in bench.both():
        eight = [first, *(bench.beside(first) for _ in range(7))]
        _with_backlog(first, 2000, bench.size(50_000, least=8000))
        for client in eight[1:]:
            client.prepare()
        # Both versions do the same work, because claimed runs pile up in their databases.
        sides += [partial(together, eight[:1]), partial(together, eight)]
    new_one, new_eight, old_one, old_eight = bench.alternate(*sides, rounds=15)
    yield _rate_row("1 client claims 4 runs at a time", new_one, old_one)
    yield _rate_row("8 clients claim at once", new_eight, old_eight)
    yield ratio("8 clients claim at once", new_eight, "1 client", new_one, "runs/s")


def snapshot(bench):
    return ageing.beside_the_release(bench)


def defaults(bench):
    clients = bench.quick_start(), bench.quick_start(released=True)
    cases = (("one-query tasks", "enqueue_reads", 2000), ("no-op runs", "enqueue_backlog", 8000))
    for what, enqueue, runs in cases:
        sides = (partial(workers.measure_drain, bench, client, enqueue, runs) for client in clients)
        new, old = bench.alternate(*sides, rounds=6, warm_up=False)
        yield ratio(f"{what}, the README's settings", new, LAST_RELEASE, old, "runs/s", at_least=0.97)


def reserve(bench):
    """What the reserve's process costs."""
    clients = bench.quick_start(), bench.quick_start(RESERVE_PROCESS=False)
    sides = (partial(workers.measure_drain, bench, client, "enqueue_reads", 2000) for client in clients)
    new, old = bench.alternate(*sides, rounds=3, warm_up=False)
    yield ratio("one-query tasks", new, "one process", old, "runs/s", at_least=0.95)
    new, old = ([workers.measure_memory(bench, client, THREADS)] for client in clients)
    yield ratio("PSS of the command", new, "one process", old, "MB", at_most=1.8)


def connections(bench):
    new, old = (workers.measure_connections(bench, client) for client in bench.both())
    ours, theirs = (f"{median(samples):g}, at most {max(samples)}" for samples in (new, old))
    yield Row("a working worker's own connections", median(new), ours, f"{LAST_RELEASE}: {theirs}", at_most=4)


def request(bench):
    if sys.platform != "linux":
        raise NotRun("needs Linux")
    clients = bench.quick_start(), bench.quick_start(released=True)
    new, old = bench.alternate(*(client.first_enqueue_cpu for client in clients), rounds=100)
    yield _time_row("server CPU of a connection's first enqueue", new, old)


def worker(bench):
    sides = (partial(workers.measure, bench, client) for client in bench.both())
    (new_rates, new_waits), (old_rates, old_waits) = workers.compare(bench, *sides, rounds=6)
    yield ratio(
        f"no-op runs, {workers.SLOTS} threads", new_rates, LAST_RELEASE, old_rates, "runs/s", at_least=0.95
    )
    yield ratio("enqueue to start", new_waits, LAST_RELEASE, old_waits, at_most=1 + NOISE)


def limits(bench):
    allowed = 100
    limited = bench.ours(QUEUE_LIMITS={"default": {"cap": 20, "rate": f"{allowed}/s", "burst": 10}})
    used, _ = workers.measure(bench, limited, runs=3000, processes=2)
    yield ratio("a backlog in a limited queue", [used], "its rate", [allowed], "runs/s", at_least=0.95)

    sides = (*bench.both(), bench.ours(QUEUE_LIMITS={"llm": {"cap": 20, "rate": "1/d"}}))
    sides[2].seed("t", 2000, 2, 0, 0, "llm")
    for client in sides:
        _with_backlog(client, 2000, bench.size(50_000, least=6000))
    new, old, beside = bench.alternate(*map(_claims, sides), rounds=100)
    yield ratio("a claim without limited queues", new, LAST_RELEASE, old, at_most=1.03)
    yield ratio("a claim beside a queue at its limit", beside, "without", new)


def size(bench):
    sides = (partial(workers.measure_memory, bench, client) for client in bench.both())
    new, old = bench.alternate(*sides, rounds=2)
    yield ratio("PSS of all of a worker's processes", new, LAST_RELEASE, old, "MB", at_most=1 + NOISE)


def crash(bench):
    sides = (partial(workers.measure_crash, bench, client) for client in bench.both(LEASE_SECONDS=60))
    new, old = bench.alternate(*sides, rounds=1, warm_up=False)
    what = f"{workers.NEIGHBOURS} neighbours restart after a segfault"
    yield ratio(what, new, LAST_RELEASE, old, "s", at_most=1 + NOISE)


def pool(bench):
    sides = [
        (bench.ours(LEASE_SECONDS=60), "--pool=processes"),
        (bench.celery("celery", start_redis(bench)),),
    ]
    (rates, connections), (theirs, _) = workers.compare(
        bench, *(partial(workers.measure_pool, bench, *side) for side in sides)
    )
    what = f"no-op runs, {workers.POOL_SLOTS} task processes"
    yield ratio(what, rates, "Celery's prefork on Redis", theirs, "runs/s")
    yield Row("the same: connections", max(connections), str(max(connections)), at_most=6)


def idle(bench):
    new, old = (workers.measure_idle(bench, client) for client in bench.both(LEASE_SECONDS=60))
    for what, ours, theirs in zip(("connections", "threads", "statements/s"), new, old, strict=True):
        yield ratio("an idle worker", [ours], LAST_RELEASE, [max(theirs, 1)], what)


def isolation(bench):
    # The system counts CPU time in steps of 10 ms.
    sides, runs = [(client, bench.beside(client)) for client in bench.both()], bench.size(2000, least=200)
    for _, process in sides:
        process.send("work", workers.SLOTS)
    for task, what in (("noop", "no-op"), ("use_thread_local", "thread-local"), ("query", "one query")):
        new, old = bench.alternate(
            *(partial(workers.cpu_per_run, *side, task, runs) for side in sides), rounds=8
        )
        yield _time_row(f"worker CPU for a run: {what}", new, old)


_CLAIMS = (
    capped,
    cancelled,
    dormant,
    steady,
    backlog,
    busy,
    depth,
    options,
    queue_caps,
    queue_rates,
    priority,
    clients,
    snapshot,
)
_WRITES = (writes, ends, request, cancel, batch, keys, wide, ways, turns)
_WORKERS = (
    lateness,
    by_task,
    worker,
    computing,
    reserve,
    fleet,
    sizing,
    full,
    changes,
    connections,
    limits,
    size,
    crash,
    pool,
    idle,
    isolation,
    payloads,
)
_LOGS = {
    "light-logs": partial(logs.compare, cases=logs.LIGHT),
    "heavy-logs": partial(logs.compare, cases=logs.HEAVY),
    "grid-logs": partial(logs.compare, cases=logs.OF_GRID),
}
WORKLOADS = {each.__name__: each for each in (noise, figures, defaults, *_CLAIMS, *_WRITES, *_WORKERS)}
WORKLOADS |= short_runs.WORKLOADS | _LOGS
