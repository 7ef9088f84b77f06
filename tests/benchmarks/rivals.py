"""The workloads of `make bench-peers`."""

import shutil
import socket
import subprocess
from functools import partial
from statistics import median
from typing import NamedTuple

from tenantfair.conf.values import MAX_CAP
from tests.benchmarks import ageing, computing, fairness, memory, short_runs, wide, workers
from tests.benchmarks.harness import NotRun
from tests.benchmarks.report import Row, ratio


class Shape(NamedTuple):
    """A queue of 100,000 ready runs.

    `ready` lists (tenant prefix, tenants, runs in all, priority), oldest first. `busy` tenants with the
    prefix "b" have one run in progress, and with `at_cap` that is their cap.
    """

    ready: list
    busy: int = 0
    at_cap: bool = False


SHAPES = {
    "20,000 tenants with 5 runs each": Shape([("t", 20_000, 100_000, 0)]),
    "200 of 400 tenants are busy": Shape([("b", 200, 50_000, 0), ("t", 200, 50_000, 0)], 200),
    "5,000 urgent runs above 95,000": Shape([("t", 100, 95_000, 0), ("t", 100, 5000, 10)]),
    "1,000 tenants at cap, then free ones": Shape(
        [("b", 1000, 50_000, 0), ("t", 100, 50_000, 0)], 1000, True
    ),
    "50 tenants, one with a deep backlog": Shape([("deep", 1, 95_100, 0), ("t", 49, 4900, 0)]),
    "the first half is one tenant's, at cap": Shape([("b", 1, 50_000, 0), ("t", 100, 50_000, 0)], 1, True),
    "one tenant": Shape([("t", 1, 100_000, 0)]),
    "one tenant, at cap": Shape([("b", 1, 100_000, 0)], 1, True),
}


def shapes(bench):
    for what, shape in SHAPES.items():
        with bench.scope():
            ours, akadze = bench.ours(DEFAULT_MAX_ACTIVE_RUNS=MAX_CAP), bench.rival("akadze")
            for client in (ours, akadze):
                client.occupy("b", shape.busy, shape.at_cap)
                for prefix, tenants, runs, priority in shape.ready:
                    client.seed(prefix, tenants, bench.size(runs / tenants), priority)
                client.prepare()
            granted = 0 if shape.at_cap and len(shape.ready) == 1 else 20
            # Both of akadze's modes keep caps, so a shape with caps is compared with the quicker one.
            modes = (True, False) if shape.at_cap else (True,)
            sides = [partial(akadze.time_claims, 20, 2, granted, fair) for fair in modes]
            new, *theirs = bench.alternate(partial(ours.time_claims, 20, 3, granted), *sides, rounds=5)
            yield ratio(what, new, "akadze", min(theirs, key=median), at_most=1)


# The runs of each task of the family that take us a few seconds. The rivals get a third of them.
FAMILY = {
    "one query": 3000,
    "three queries": 1500,
    "ten queries": 750,
    "two updates in a transaction": 1200,
    "two queries around a wait of 20 ms": 1200,
}


def queries(bench, *, delay=0):
    rival = partial(bench.rival, BENCH_DEFAULTS="1")
    ours = bench.quick_start()
    rivals = {
        "Celery": rival("celery_django", BENCH_BROKER=start_redis(bench)),
        "procrastinate": rival("procrastinate_django"),
        "django-ox": rival("django_ox"),
        "django-tasks-db": rival("django_tasks_db"),
    }
    distant = {}
    for client in (ours, *rivals.values()):
        client.create_accounts()
        distant[client] = short_runs.behind_relay(bench, client, delay) if delay else {}
    loop = bench.beside(ours, **distant[ours])

    def drain(client, kind, runs, slots):
        return workers.measure_drain(
            bench, client, "enqueue_reads", runs, slots, kind=kind, **distant[client]
        )

    for kind, runs in FAMILY.items():
        sides = {"tenantfair": partial(drain, ours, kind, runs, None)}
        sides |= {
            name: partial(drain, each, kind, runs // 3, fairness.THREADS) for name, each in rivals.items()
        }
        sides["a bare loop"] = partial(loop.rate_in_a_loop, kind, bench.size(runs // 15, least=5))
        rates = dict(zip(sides, bench.alternate(*sides.values(), rounds=3, warm_up=False), strict=True))
        fastest = max(rivals, key=lambda name: median(rates[name]))
        for name in (*rivals, "a bare loop"):
            target = 1.25 if name == fastest and "wait" not in kind else None
            yield ratio(kind, rates["tenantfair"], name, rates[name], "runs/s", at_least=target)


def locks(bench):
    clients = bench.quick_start(), bench.rival("procrastinate", BENCH_REMEDY="1")
    for what, enqueue, runs in (("one key", "enqueue_keyed", 200), ("100 keys", "enqueue_many_keys", 1000)):
        sides = (
            partial(workers.measure_drain, bench, each, enqueue, runs, fairness.THREADS) for each in clients
        )
        ours, theirs = bench.alternate(*sides, rounds=3, warm_up=False)
        yield ratio(f"no-op runs with {what}", ours, "procrastinate's lock", theirs, "runs/s", at_least=1)


def throughput(bench):
    ours = bench.quick_start()
    # The slower products get fewer runs, so that each drain takes a few seconds.
    rivals = {
        "pgqueuer": (bench.rival("pgqueuer"), 8000),
        "django-ox": (bench.rival("django_ox"), 1000),
        "procrastinate": (bench.rival("procrastinate"), 1500),
        "django-tasks-db": (bench.rival("django_tasks_db"), 1000),
    }
    if shutil.which("redis-server"):
        rivals["Celery"] = bench.rival("celery", BENCH_BROKER=start_redis(bench)), 3000
    else:
        yield Row("Celery needs redis-server")
    sides = [(ours, 8000, 1), (ours, 8000, 2), *rivals.values()]
    one, two, *results = workers.compare(bench, *(partial(workers.measure, bench, *side) for side in sides))

    rates = {"1 process": one[0], "2 processes": two[0]}
    worse, better = sorted(rates, key=lambda name: median(rates[name]))
    yield ratio(f"no-op runs, {worse}", rates[worse], better, rates[better], "runs/s")
    for name, (rate, _) in zip(rivals, results, strict=True):
        target = None if name in ("pgqueuer", "Celery") else 1
        yield ratio(f"no-op runs, {better}", rates[better], name, rate, "runs/s", at_least=target)
    for name, (_, wait) in zip(rivals, results, strict=True):
        yield ratio("enqueue to start", one[1], name, wait)


def coroutines(bench):
    sides = [(bench.quick_start(EVENT_LOOP=True), 12_000), (bench.rival("procrastinate"), 3000)]
    sides.append((bench.rival("pgqueuer"), 12_000))
    ours, *rivals = workers.compare(bench, *(partial(workers.measure_naps, bench, *side) for side in sides))

    what = f"{workers.NAP_SLOTS:,} slots of 100 ms async sleeps"
    for name, target, theirs in zip(("procrastinate", "pgqueuer"), (4, None), rivals, strict=True):
        yield ratio(what, ours[0], name, theirs[0], "runs/s", at_least=target)
    # For each of the command's two workers: 20 threads and 10 connections.
    for column, (name, target) in enumerate((("threads", 40), ("connections", 20)), start=1):
        most, *theirs = (max(side[column]) for side in (ours, *rivals))
        beside = f"procrastinate: {theirs[0]}; pgqueuer: {theirs[1]}"
        yield Row(f"the same: {name}", most, str(most), beside, at_most=target)


def celery(bench):
    ours, redis = bench.celery("celery_on_ours", "tenantfair://"), bench.celery("celery", start_redis(bench))
    sides = [(redis, 3000), (ours, 5000, 1), (ours, 5000, 2)]
    theirs, one, two = workers.compare(bench, *(partial(workers.measure, bench, *side) for side in sides))

    for what, (rates, _) in (("1 process", one), ("2 processes", two)):
        yield ratio(f"no-op Celery tasks, {what}", rates, "on Redis", theirs[0], "tasks/s")
    yield ratio("delay() to start", one[1], "on Redis", theirs[1])


def start_redis(bench):
    """Start a Redis without persistence on a free loopback port, and return its URL."""
    if not shutil.which("redis-server"):
        raise NotRun("needs redis-server")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    server = bench.cleanup.enter_context(
        subprocess.Popen(command, cwd=bench.folder, stdout=subprocess.PIPE, text=True)
    )
    bench.cleanup.callback(server.terminate)
    if not any("ready to accept connections" in line.lower() for line in server.stdout):
        raise RuntimeError("redis-server did not start")
    return f"redis://127.0.0.1:{port}/0"


WORKLOADS = {
    "same-task": lambda bench: fairness.same_task(bench, start_redis(bench)),
    "prefork": lambda bench: computing.beside_prefork(bench, start_redis(bench)),
    "fairness": lambda bench: fairness.compare(bench, start_redis(bench)),
    "wide-peers": wide.beside_procrastinate,
    "memory": lambda bench: memory.compare(bench, start_redis(bench)),
    "celery-size": lambda bench: memory.beside_celerys_worker(bench, start_redis(bench)),
    "queries": queries,
    "queries-distant": partial(queries, delay=short_runs.DELAY_SECONDS),
    "ageing": ageing.beside_procrastinate,
    "locks": locks,
    "shapes": shapes,
    "throughput": throughput,
    "coroutines": coroutines,
    "celery": celery,
}
