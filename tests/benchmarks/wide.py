"""Measures how long urgent mails wait after thousands of tenants have each got a report of half a second."""

import time
from functools import partial
from statistics import median

from tests.benchmarks.report import Row, ratio
from tests.benchmarks.workers import measure_drain, read_log, running_worker, wait_until_ready
from tests.support.releases import LAST_RELEASE

MAILS, MAIL_GAP = 15, 0.2
REPORT_MS = 500
# The settings, and the flags of each worker command.
ONE_QUEUE = {}, [[]]
TURNS = {"QUEUE_TURNS": ["slow"]}, [[]]
SHARED_CAP = {"QUEUE_LIMITS": {"slow": {"cap": 8}}, "QUEUE_CAPS": {"slow": 2}}, [[]]
TWO_COMMANDS = {}, [["--queue=default"], ["--queue=slow", "--concurrency=10"]]
WAYS = (
    *("groups of two", "one group", "unique keys", "serial keys", "Celery's group()", "retry_many()"),
    *("a queue's pause", "a task's pause", "tenants' pauses", "one run_after"),
)
_ADAPTER = "tests.benchmarks.adapters.ours_wide"


def wide(bench):
    for name, setup, tenants in (
        ("two commands", TWO_COMMANDS, 50_000),
        ("a shared cap", SHARED_CAP, 10_000),
    ):
        idle, waits = measure(bench, setup, bench.size(tenants))
        what = f"a mail beside {bench.size(tenants):,} reports, {name}"
        yield ratio(what, [median(waits)], "idle", [median(idle)], at_most=3)
        yield _waits_row("the same", waits)

    sizes = bench.size(50_000), bench.size(5000)
    large, small = bench.alternate(
        *(partial(_time_commit, bench, each) for each in sizes), rounds=3, warm_up=False
    )
    yield ratio(f"the commit for {sizes[0]:,} tenants", large, f"{sizes[1]:,}", small, at_most=12)

    clients = bench.quick_start(), bench.quick_start(released=True)
    sides = (partial(measure_drain, bench, client, "enqueue_reads", 2000) for client in clients)
    new, old = ([1000 / rate for rate in side] for side in bench.alternate(*sides, rounds=4, warm_up=False))
    yield ratio("a one-query task", new, LAST_RELEASE, old, at_most=1.05)
    new, old = bench.alternate(*(partial(client.time_enqueues, 50) for client in clients))
    yield ratio("one enqueue", new, LAST_RELEASE, old, at_most=1.05)


def turns(bench):
    """Yield what `QUEUE_TURNS` gains for mails, and what it costs in each queue."""
    tenants = bench.size(10_000)
    _, waits = measure(bench, TURNS, tenants)
    what = f"a mail beside {tenants:,} reports, one command with turns"
    yield ratio(what, [median(waits)], "one report", [REPORT_MS], at_most=1)

    cases = {"the listed queue": "enqueue_slow_reads", "another queue": "enqueue_reads"}
    sides = []
    for settings, enqueue in (({}, "enqueue_reads"), *((TURNS[0], each) for each in cases.values())):
        client = bench.quick_start(**settings)
        client.prepare()
        sides.append(partial(measure_drain, bench, client, enqueue, 2000))
    without, *results = bench.alternate(*sides, rounds=4, warm_up=False)
    for where, rates in zip(cases, results, strict=True):
        yield ratio(f"one-query tasks in {where}", rates, "without turns", without, "runs/s", at_least=0.8)


def ways(bench):
    many, few = bench.size(10_000, least=10), bench.size(2000, least=2)
    for way in WAYS:
        _, waits = measure(bench, TWO_COMMANDS, many, way)
        yield _waits_row(f"a mail beside {many:,} reports: {way}", waits)
        large, small = ([_time_release(bench, way, tenants)] for tenants in (many, few))
        yield ratio("the same: the call, without workers", large, f"{few:,}", small)


def beside_procrastinate(bench):
    few, many = bench.size(1000), bench.size(10_000)
    yield _waits_row(f"one queue, {few:,}", measure(bench, ONE_QUEUE, few, "one queue")[1])
    for name, setup in (("turns", TURNS), ("two commands", TWO_COMMANDS)):
        yield _waits_row(f"{name}, {many:,}", measure(bench, setup, many)[1])
    with running_worker(bench, client := bench.rival("procrastinate"), 20) as running:
        _time_mails(bench, client, *running, many)
        client.enqueue_reports(many)
        yield _waits_row(f"procrastinate, {many:,}", _time_mails(bench, client, *running, many))


def measure(bench, setup, tenants, way="enqueue_many()"):
    """Return the mails' waits before and after the reports are due."""
    settings, commands = setup
    with bench.scope():
        client = _staged(bench, settings, way, tenants)
        for flags in commands:
            running = bench.cleanup.enter_context(
                running_worker(bench, client, None, "--drain-timeout=0", *flags)
            )
        wait_until_ready(client, *running, "enqueue_mail", len(commands))
        idle = [] if way in WAYS else _time_mails(bench, client, *running, tenants)  # they may be paused
        client.release(way, tenants)
        return idle, _time_mails(bench, client, *running, tenants)


def _staged(bench, settings, way, tenants):
    celery = {"APP": f"{_ADAPTER}.app", "TENANT": f"{_ADAPTER}.tenant_of"} if "Celery" in way else None
    client = bench.quick_start(adapter="ours_wide", CELERY=celery, POOL="threads", **settings)
    client.stage(way, tenants)
    client.vacuum()
    return client


def _time_release(bench, way, tenants):
    with bench.scope():
        return _staged(bench, {}, way, tenants).release(way, tenants)


def _time_commit(bench, tenants):
    with bench.scope():
        return _staged(bench, {}, "enqueue_many()", tenants).time_commit(tenants)


def _time_mails(bench, client, worker, log, tenants):
    mails, lines, began = bench.size(MAILS), [], time.time()
    for number in range(mails):
        client.enqueue_mail(7 * number % mails * tenants // mails)  # all over the ring, out of order
        time.sleep(MAIL_GAP)  # the workload's rate of arrivals
    while len(waits := [1000 * (start - sent) for start, sent in lines if sent > began]) < mails:
        lines = read_log(log, len(lines) + 1, worker)
    return waits


def _waits_row(what, waits):
    return Row(what, median(waits), f"{median(waits):,.0f} ms; the longest {max(waits):,.0f} ms")
