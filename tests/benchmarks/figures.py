"""The table of costs on the manual's performance page. Every row has the README's settings."""

from functools import partial
from statistics import median

from tests.benchmarks import workers
from tests.benchmarks.report import Row

CLIENTS = 8


def _row(what, samples, unit):
    figure = median(samples)
    return Row(what, figure, f"{figure:,.1f} {unit}")


def _with_backlog(bench):
    client = bench.quick_start()
    client.seed("t", 2000, bench.size(50, least=2))
    client.prepare()
    return client


def figures(bench):
    for part in (_statements, _ceiling, _worker):
        with bench.scope():
            yield from part(bench)


def _statements(bench):
    client = _with_backlog(bench)
    for demand in (1, 4, 32):
        for is_prepared, session in ((True, "a worker's session"), (False, "unprepared")):
            claims, finishes = client.time_cycles(demand, bench.size(100, least=2), is_prepared)
            yield _row(f"a claim of {demand}, {session}", claims, "ms")
            yield _row(f"their outcomes, {session}", finishes, "ms")
    yield _row("enqueue one run", *bench.alternate(partial(client.time_enqueues, 50), rounds=5), "ms")
    runs = bench.size(5000)
    (times,) = bench.alternate(partial(client.enqueue_backlog, runs), rounds=3)
    yield _row(f"enqueue {runs:,} runs at once", [1000 * runs / each for each in times], "runs/s")


def _ceiling(bench):
    first = _with_backlog(bench)
    clients, cycles = [first, *(bench.beside(first) for _ in range(CLIENTS - 1))], bench.size(50, least=2)

    def together(demand):
        for client in clients:
            client.send("cycle_span", demand, cycles)
        starts, ends = zip(*(client.receive() for client in clients), strict=True)
        return CLIENTS * cycles * demand / (max(ends) - min(starts))

    for demand in (1, 4, 32):
        (rates,) = bench.alternate(partial(together, demand), rounds=3)
        yield _row(f"{CLIENTS} sessions claim and finish {demand} at a time", rates, "runs/s")


def _worker(bench):
    client = bench.quick_start()
    for what, enqueue, runs in (("empty", "enqueue_backlog", 8000), ("one-query", "enqueue_reads", 2000)):
        drain = partial(workers.measure_drain, bench, client, enqueue, runs)
        yield _row(f"one command, {what} tasks", *bench.alternate(drain, rounds=3, warm_up=False), "runs/s")
