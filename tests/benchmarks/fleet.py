"""Many worker commands on one database. They have the README's settings, unless a case says otherwise."""

import time
from collections import Counter
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from statistics import mean, median
from typing import NamedTuple

import psycopg

from tests.benchmarks import workers
from tests.benchmarks.report import Row, ratio
from tests.support.releases import LAST_RELEASE

MAILS_A_SECOND = 10
TOKENS_A_SECOND = 5
LONG_RUNS = 24
# Workers read each other's reports at this interval.
_REPORT_SECONDS = 5
# A session publishes its counts of calls within about this time, and nothing shows when it has.
_STATISTICS_SECONDS = 2
_PATIENCE_SECONDS = 600
_CLAIMS = (
    "SELECT coalesce(sum(calls), 0) FROM pg_stat_user_functions WHERE funcname = 'tenantfair_lock_policy'"
)
_STARTS = "SELECT count(started_at) FROM tenantfair_run"
_BUSY = "SELECT count(*) FROM tenantfair_run WHERE claim_token IS NOT NULL AND scope_key LIKE 'busy%'"
WORKERS = "SELECT count(*) FROM tenantfair_workerstatus WHERE is_listening"


class Result(NamedTuple):
    claims_per_start: float
    starts_a_second: float
    # The mails' median, in milliseconds.
    wait: float
    # Those that hold runs of the busy tenants.
    threads: float


class Fleet:
    """Running commands, and a connection to their database."""

    def __init__(self, bench, client, connection, commands):
        self.bench, self.client, self.connection, self.commands = bench, client, connection, commands
        self.log = Path(client.environment["BENCH_STARTS"])
        self.seconds = bench.size(15)

    def value(self, query):
        return int(self.connection.execute(query).fetchone()[0])

    def until(self, query, expected, meanwhile=lambda: None):
        deadline = time.monotonic() + _PATIENCE_SECONDS
        while (found := self.value(query)) != expected:
            if time.monotonic() > deadline:
                raise self.commands[0].failure(f"has {found} instead of {expected}: {query}")
            meanwhile()
            time.sleep(0.5)  # asking more often would load the server that is measured

    def mails(self):
        """Send mails for a while, beside whatever runs."""
        self.log.write_text("")
        claims, starts, began = self.value(_CLAIMS), self.value(_STARTS), time.monotonic()
        self.client.send("enqueue_mails", self.seconds, MAILS_A_SECOND)
        busy = []
        for _ in range(self.seconds):
            time.sleep(1)  # one sample a second
            busy.append(self.value(_BUSY))
        sent = self.client.receive()
        self.until(
            "SELECT count(*) FROM tenantfair_run WHERE scope_key LIKE 'quiet%' AND finished_at IS NULL", 0
        )
        time.sleep(_STATISTICS_SECONDS)
        starts, seconds = self.value(_STARTS) - starts, time.monotonic() - began
        waits = [start - at for start, at in workers.read_log(self.log, sent, self.commands[0]) if at]
        return Result(
            (self.value(_CLAIMS) - claims) / starts, starts / seconds, 1000 * median(waits), mean(busy)
        )

    def mails_beside(self, tenants, shortest=5, longest=15):
        """Send mails while busy tenants have a backlog of tasks that sleep between these seconds."""
        shortest, longest = (each * self.bench.scale for each in (shortest, longest))
        threads = self.value("SELECT sum(threads) FROM tenantfair_workerstatus")
        backlog = round(threads * (2 + (self.seconds + longest + 10) / mean([shortest, longest])))
        self.client.enqueue_busy(tenants, backlog, shortest, longest)
        self.client.vacuum()
        time.sleep(longest)  # a warm-up: the first runs start together, and the later ones don't
        result = self.mails()
        self.client.cancel_all()
        self.until(_BUSY, 0)
        return result

    def tokens(self):
        """Return the claims for each start under a rate, and the percentage of its tokens that are used."""
        self.log.write_text("")
        claims, runs = self.value(_CLAIMS), self.seconds * TOKENS_A_SECOND
        self.client.enqueue_throttled(runs, TOKENS_A_SECOND)
        starts = sorted(start for start, _ in workers.read_log(self.log, runs, self.commands[0]))
        time.sleep(_STATISTICS_SECONDS)
        used = (runs - 1) / (starts[-1] - starts[0]) / TOKENS_A_SECOND
        return (self.value(_CLAIMS) - claims) / runs, 100 * used

    def most_long_runs(self):
        """Send long runs one by one, and return the most that one command gets."""
        gate, runs = self.log.with_suffix(".gate"), self.bench.size(LONG_RUNS)
        self.log.write_text("")
        for _ in range(runs):
            self.client.enqueue_long(str(gate))
            time.sleep(0.3)  # the workload's pace
        workers.read_log(self.log, runs, self.commands[0])
        holders = self.connection.execute(
            "SELECT claimed_by FROM tenantfair_run WHERE claim_token IS NOT NULL"
        )
        gate.touch()
        return max(Counter(name.partition("-")[0] for (name,) in holders).values())


@contextmanager
def started(bench, commands, *flags, released=False, **settings):
    """Yield a fleet whose workers have all read each other's reports."""
    with bench.scope():
        client = bench.quick_start(released=released, **settings)
        with psycopg.connect(client.environment["BENCH_URL"], autocommit=True) as connection:
            connection.execute(f"ALTER DATABASE {connection.info.dbname} SET track_functions = 'pl'")
            running = Fleet(bench, client, connection, [bench.beside(client) for _ in range(commands)])
            for number, command in enumerate(running.commands):
                command.send("work", None, f"--worker-id=c{number}", *flags)
            # Only where threads are shared does a command have a process for its reserve.
            running.until(WORKERS, commands * (1 if settings.get("SHARE") == "starts" else 2))
            # A warm-up, which lasts until the workers have read the reports again.
            client.enqueue_mails(_REPORT_SECONDS * min(bench.scale, 1) + 1, MAILS_A_SECOND)
            time.sleep(_STATISTICS_SECONDS)
            yield running


def fleet(bench):
    yield from idle_workers(bench)
    yield from large(bench)
    yield from medium(bench)


def idle_workers(bench):
    # One worker for each command.
    clients = [bench.quick_start(released=each, RESERVE_PROCESS=False) for each in (False, True)]
    cases = (
        (f"{workers.FLEET} idle workers", (), 4, 1.1),
        ("the last winner is full", ("enqueue_lasting", 1), None, None),
    )
    for what, arguments, most_claims, most_wait in cases:
        sides = (partial(workers.measure_fleet, bench, client, *arguments) for client in clients)
        (claims, waits), (old_claims, old_waits) = workers.compare(bench, *sides, rounds=2)
        figure, beside = median(claims), f"{LAST_RELEASE}: {median(old_claims):.1f}"
        yield Row(f"claims for one enqueue, {what}", figure, f"{figure:.1f}", beside, at_most=most_claims)
        yield ratio("the same: enqueue to start", waits, LAST_RELEASE, old_waits, at_most=most_wait)


def large(bench):
    commands, crowds = bench.size(20, least=2), (5, bench.size(100, least=6))
    with started(bench, 1) as one:
        alone = one.mails()
    sides = []
    for released in (False, True):
        with started(bench, commands, released=released) as many:
            sides.append([many.mails(), *map(many.mails_beside, crowds)])
    (new, old), *busy = zip(*sides, strict=True)
    what = f"{commands} commands, only mails"
    yield _row(f"{what}: claims for each start", new.claims_per_start, old.claims_per_start, at_most=4)
    yield ratio(f"{what}: the wait", [new.wait], "one command", [alone.wait], at_most=4)
    yield ratio(f"{what}: the wait", [new.wait], LAST_RELEASE, [old.wait])
    for tenants, (new, old) in zip(crowds, busy, strict=True):
        what = f"{commands} commands, {tenants} busy tenants"
        yield ratio(f"{what}: a mail's wait", [new.wait], LAST_RELEASE, [old.wait], at_most=0.4)
        yield ratio(f"{what}: threads in use", [new.threads], LAST_RELEASE, [old.threads], "", at_least=1)


def medium(bench):
    commands, sides = bench.size(8, least=2), []
    for released in (False, True):
        with started(bench, commands, released=released) as many:
            sides.append([*many.tokens(), many.most_long_runs()])
    claims, used, most = zip(*sides, strict=True)
    what = f"{commands} commands, a rate of {TOKENS_A_SECOND}/s"
    yield _row(f"{what}: claims for each start", *claims, at_most=4)
    yield _row(f"{what}: % of the tokens used", *used, at_least=90)
    yield _row(f"{commands} commands, {bench.size(LONG_RUNS)} long runs: the most on one", *most, at_most=9)


def sizing(bench):
    """The same 400 threads in several shapes, beside 100 busy tenants whose tasks take 10 s, and then 1 s."""
    shapes = (
        ("20 commands", 20, (), {}),
        ("5 commands of 80 threads", 5, ("--concurrency=80",), {}),
        ('20 commands, SHARE = "starts"', 20, (), {"SHARE": "starts"}),
    )
    for shape, commands, flags, settings in shapes:
        with started(bench, bench.size(commands), *flags, **settings) as many:
            for seconds in (10, 1):
                found = many.mails_beside(bench.size(100), seconds / 2, 1.5 * seconds)
                measured = f"{found.threads:.0f} threads in use, a mail waits {found.wait:.0f} ms"
                yield Row(f"{shape}, tasks of {seconds} s: starts a second", found.starts_a_second, measured)


def full(bench):
    """Turns for an empty queue, where claims are the limit: beside 100 busy tenants whose tasks take 1 s."""
    commands, sides = bench.size(20), []
    for released in (False, True):
        with started(bench, commands, released=released, QUEUE_TURNS=["slow"]) as many:
            sides.append([many.mails_beside(bench.size(100), 0.5, 1.5).starts_a_second])
    what = f"{commands} commands with turns: starts a second"
    yield ratio(what, sides[0], LAST_RELEASE, sides[1], "runs/s", at_least=1.3)


def _row(what, figure, old, **target):
    return Row(what, figure, f"{figure:.3g}", f"{LAST_RELEASE}: {old:.3g}", **target)
