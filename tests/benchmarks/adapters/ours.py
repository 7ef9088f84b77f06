"""tenantfair, as the working tree or as the last release: PYTHONPATH decides which.

It uses only the public API, the tables and a worker's connections, so that it runs on both.
"""

import json
import os
import random
import resource
import signal
import threading
import time
import tracemalloc
from collections import deque
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from itertools import count, cycle
from pathlib import Path
from statistics import mean, median

from django.core.management import call_command
from django.db import connection, transaction
from django.db.models.functions import Now

from tests.benchmarks.adapters import (
    FAMILY,
    become_worker,
    hold,
    nap,
    parse_rows,
    read_row,
    read_ten_rows,
    record,
    setup_django,
    sleep,
    timed,
    vacuum,
)

# Nobody renews the leases that a workload holds.
_BASE = {} if "BENCH_DEFAULTS" in os.environ else {"LEASE_SECONDS": 3600}
setup_django(
    "tenantfair",
    "tenantfair.backend.TenantFairBackend",
    TENANTFAIR=_BASE | json.loads(os.environ["BENCH_SETTINGS"]),
)

import tenantfair
from tenantfair import claim, policy, runs
from tenantfair.backend import for_tenant
from tenantfair.compat import task
from tenantfair.exceptions import ClaimUnavailable
from tenantfair.models import Run, WorkerStatus

try:
    from tenantfair.worker.connections.own import WorkerConnections
except ImportError:  # 0.6.0
    from tenantfair.worker.connections import WorkerConnections

_local = threading.local()
_preferences = cycle(["ready", "expired"])
_random = random.Random(0)
_claim_options = {}
_held = []
_kept_sessions = []
_numbers = count()


@task
def noop(enqueued_at=0):
    record(enqueued_at)


@task
async def napping():
    await nap()


@task
def use_thread_local():
    _local.value = 1


@task
def query():
    with connection.cursor() as cursor:
        cursor.execute("SELECT 1")


@task
def reading(kind="one query"):
    read_row(kind)


@task
def lasting(enqueued_at):
    record(enqueued_at)
    time.sleep(0.5)  # longer than the pause between two enqueues


@task
def sleeping(seconds, enqueued_at=0):
    sleep(seconds, enqueued_at)


@task
def importing(rows):
    parse_rows(rows)


@task
def reporting(enqueued_at):
    read_ten_rows(enqueued_at)


@task
def holding(gate):
    hold(gate)


@task(takes_context=True)
def segfault(context):
    """Crash the process at the first start."""
    if Run.objects.get(run_id=context.task_result.id).claim_attempts == 1:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        record(0)
        signal.raise_signal(signal.SIGSEGV)


KINDS = {
    "empty": (noop, []),
    **{kind: (reading, [kind]) for kind in FAMILY},
    "5 ms": (sleeping, [0.005]),
    "100 ms": (sleeping, [0.1]),
}


def package_path():
    return tenantfair.__path__[0]


def install():
    call_command("migrate", verbosity=0)


def seed(prefix, tenants, each, priority=0, hours_ahead=0, queue="default"):
    """Insert `each` runs for every tenant, in one statement that fires the triggers of an enqueue."""
    with connection.cursor() as cursor:
        cursor.execute(
            """
            INSERT INTO tenantfair_run (tenant_id, task_path, queue_name, wake_at, priority)
            SELECT %s || n / %s, %s, %s, now() + %s * interval '1 hour', %s
            FROM generate_series(0, %s) AS n
            """,
            [prefix, each, noop.module_path, queue, hours_ahead, priority, tenants * each - 1],
        )


def cancel_all():
    with connection.cursor() as cursor:
        cursor.execute(
            "UPDATE tenantfair_run SET status = 'cancelled', finished_at = now(), wake_at = NULL"
            " WHERE wake_at IS NOT NULL"
        )


def occupy(prefix, tenants, at_cap):
    """Give each tenant one run in progress."""
    policy.synchronize()
    seed(prefix, tenants, 1)
    with transaction.atomic():
        for number in range(tenants if at_cap else 0):
            policy.put_override(f"{prefix}{number}", 1)
    claim_all()


def set_options(prefix, tenants):
    """Of every 20 tenants, put 10 in groups of 5, give 2 a weight and a rate, and pause 1."""
    policy.synchronize()
    with transaction.atomic():
        for number in range(tenants):
            tenant = f"{prefix}{number}"
            if number % 10 < 5:
                policy.configure(tenant, parent=f"group{number // 10}")
            elif number % 10 == 5:
                policy.configure(tenant, weight=2, rate="500/s", burst=100)
            elif number % 20 == 6:
                policy.pause(tenant)


def configure_tenants(prefix, tenants, options):
    policy.synchronize()
    with transaction.atomic():
        for number in range(tenants):
            policy.configure(f"{prefix}{number}", **options)


def prepare(claim_options=()):
    """Apply the settings, vacuum, and pass `claim_options` to every later claim."""
    _claim_options.update(claim_options)
    policy.synchronize()
    vacuum()


def _fill(demand):
    """Claim as a worker with `demand` free threads does. Return the leases and the number of calls."""
    leases, calls, until = [], 0, None
    while (free := demand - len(leases)) > 0:
        preference = next(_preferences) if free == 1 else None
        batch = claim.claim_due(free, preference=preference, until=until, **_claim_options)
        if not calls:
            laps, position = batch.call.before
            lap_end = laps + 1, position
        leases += batch.leases
        calls += 1 + len(batch.earlier)
        if batch.call.exhausted:
            break
        until = None if batch.leases else lap_end
    return leases, calls


def _timed_fill(demand, expected):
    milliseconds, (leases, calls) = timed(_fill, demand)
    if len(leases) != expected:
        raise RuntimeError(f"{len(leases)} runs were granted instead of {expected}")
    return milliseconds, leases, calls


def _finish(leases):
    runs.finish([runs.Completed(lease, None) for lease in leases])


def claim_all():
    """Claim and hold runs until a worker would go idle."""
    while leases := _fill(32)[0]:
        _held.extend(leases)


def time_claims(demand, repeats, expected=None):
    """Time filling `demand`. The runs are finished outside the measurement."""
    times = []
    for _ in range(repeats):
        milliseconds, leases, _ = _timed_fill(demand, demand if expected is None else expected)
        times.append(milliseconds)
        _finish(leases)
    return mean(times)


def time_refills(demand, repeats):
    """Finish `demand` random runs of those held, and time claiming as many again."""
    times = []
    for _ in range(repeats):
        _finish([_held.pop(_random.randrange(len(_held))) for _ in range(demand)])
        milliseconds, leases, _ = _timed_fill(demand, demand)
        times.append(milliseconds)
        _held.extend(leases)
    return mean(times)


def _workers_session():
    own = WorkerConnections("default", "bench")
    own.probe()
    return own.own()


def time_cycles(demand, repeats, is_prepared):
    """Return the times of claims and those of their outcomes, once the session is warm."""
    claims, finishes = [], []
    with _workers_session() if is_prepared else nullcontext():
        for _ in range(2 * repeats):
            milliseconds, leases, _ = _timed_fill(demand, demand)
            claims.append(milliseconds)
            finishes.append(timed(_finish, leases)[0])
    return claims[repeats:], finishes[repeats:]


def cycle_span(demand, repeats):
    """Do what `claim_span()` does and finish the runs, in a worker's session that later calls reuse."""
    if not _kept_sessions:
        _kept_sessions.append(_workers_session())
        _kept_sessions[0].__enter__()
    return claim_span(demand, repeats, _finish)


def time_busy_claims(reserve, repeats):
    """End one of the held runs, and time the claim for its thread and the reserve, in a worker's session."""
    times = []
    with _workers_session():
        for _ in range(2 * repeats):
            _finish([_held.pop(_random.randrange(len(_held)))])
            milliseconds, batch = timed(lambda: claim.claim_due(1 + reserve, reserve=reserve))
            (lease,) = batch.leases
            _held.append(lease)
            times.append(milliseconds)
    # The first half has warmed the session up.
    return median(times[repeats:])


def hold_runs(number):
    """Claim and hold `number` runs."""
    _held.extend(_timed_fill(number, number)[1])


def first_grant(repeats):
    """Let ten tenants enqueue a run each. Return the mean time to the first grant, and the most calls."""
    times, most_calls = [], 0
    for _ in range(repeats):
        seed("free", 10, 1)
        milliseconds, first, calls = _timed_fill(1, 1)
        times.append(milliseconds)
        most_calls = max(most_calls, calls)
        _finish(first + _timed_fill(9, 9)[1])
        # A worker claims again after a finish, unless its idle check finds nothing.
        if claim.due_work_exists():
            _timed_fill(10, 0)
    return mean(times), most_calls


def claim_span(demand, repeats, then=lambda leases: None):
    """Claim, and pass each claim's leases to `then`. Return when that began and ended."""
    began = time.time()
    while repeats:
        # A claim that has waited too long for the others is refused, and a worker tries again.
        try:
            then(_timed_fill(demand, demand)[1])
            repeats -= 1
        except ClaimUnavailable as error:
            if error.reason != "lock_contention":
                raise
    return began, time.time()


def _last_hour(steps):
    """Let the claims of each step take place at its time in the last hour, and sweep as a worker would."""
    policy.synchronize()
    for step in range(steps):
        _claim_options["now"] = datetime.now(UTC) - timedelta(hours=1 - step / steps)
        yield
        claim.sweep()
    del _claim_options["now"]


def _pass_one_each(tenants):
    seed("t", tenants, 1, 0, -2)
    _finish(_timed_fill(tenants, tenants)[1])


def pass_single_runs(number):
    """Let 500 tenants, none with a backlog, pass `number` runs."""
    for _ in _last_hour(number // 500):
        _pass_one_each(500)


def pass_a_flood(number):
    """Let one tenant pass `number` runs of a longer backlog."""
    seed("flood", 1, number + 1000, 0, -2)
    for _ in _last_hour(number // 100):
        _finish(_timed_fill(100, 100)[1])


def single_runs(prefix):
    """Return the median time of a lone run's claim, and the buffers from its enqueue to its end.

    The tenants are new unless they have a `prefix`. They come halfway between two sweeps at 28 runs a second.
    """
    claim.sweep()
    _pass_one_each(70)
    samples = []
    for _ in range(5):
        tenant = f"{prefix or 'quiet'}{next(_numbers)}"
        before = _buffers()
        runs.enqueue(noop, tenant_id=tenant)
        claim.due_work_exists()
        milliseconds, leases, _ = _timed_fill(10, 1)
        _finish(leases)
        samples.append((milliseconds, _buffers() - before))
    return list(map(median, zip(*samples, strict=True)))


def _buffers():
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_stat_force_next_flush()")
        cursor.execute(
            "SELECT sum(heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read)::bigint"
            " FROM pg_statio_user_tables"
        )
        return cursor.fetchone()[0]


def time_beside_the_flood():
    runs.enqueue(noop, tenant_id="quiet")
    return time_claims(10, 1)


def time_enqueues(repeats):
    return mean(timed(runs.enqueue, noop, tenant_id=f"t{n}")[0] for n in range(repeats))


def first_enqueue_cpu():
    """Return the server's CPU milliseconds for an enqueue on a new connection, without the connecting."""
    connection.close()
    connection.ensure_connection()
    before = _server_cpu()
    enqueue_one()
    return _server_cpu() - before


def _server_cpu():
    # The kernel counts a process's time when that sleeps. The pause also lets each enqueue send its wake-up.
    time.sleep(0.02)
    return int(Path(f"/proc/{connection.connection.info.backend_pid}/schedstat").read_text().split()[0]) / 1e6


def time_finishes(repeats):
    return mean(timed(_finish, [lease])[0] for lease in _timed_fill(repeats, repeats)[1])


def seed_batch(members, left):
    """Enqueue a batch with one later stage, and complete all but `left` of its members."""
    new = runs.NewRun(task=noop)
    batch = runs.enqueue_batch((new for _ in range(members)), then=[new], tenant_id="t0")
    first = Run.objects.filter(batch_id=batch).order_by("pk").values("pk")[: members - left]
    Run.objects.filter(pk__in=first).update(status="completed", wake_at=None, finished_at=Now())


def batch_memory(members):
    """Return the most megabytes in use while a batch is enqueued from a generator, and while it is read."""
    tracemalloc.start()
    try:
        batch = runs.enqueue_batch((runs.NewRun(task=noop, args=[n]) for n in range(members)), tenant_id="t0")
        writing = tracemalloc.get_traced_memory()[1]
        tracemalloc.reset_peak()
        if sum(1 for _ in runs.batch_runs(batch)) != members:
            raise RuntimeError("not every member was read")
        return writing / 1e6, tracemalloc.get_traced_memory()[1] / 1e6
    finally:
        tracemalloc.stop()


def time_cancel(number, is_bare):
    """Queue runs for one tenant in an empty table, and time cancelling them: in batches or in one UPDATE."""
    with connection.cursor() as cursor:
        cursor.execute("DELETE FROM tenantfair_run")
    seed("flood", 1, number)
    vacuum()
    if is_bare:
        flood = Run.objects.filter(scope_key="flood0", finished_at=None)
        columns = {"status": "cancelled", "wake_at": None, "finished_at": Now(), "updated_at": Now()}
        milliseconds, changed = timed(flood.update, **columns)
    else:
        milliseconds, changed = timed(lambda: runs.cancel_many(tenant_id="flood0").changed)
    if changed != number:
        raise RuntimeError(f"{changed} runs were cancelled instead of {number}")
    return milliseconds


def enqueue_backlog(number, task=noop, **options):
    """Enqueue runs for 100 tenants, or `BENCH_TENANTS`, at once, and return the milliseconds that took."""
    tenants = int(os.environ.get("BENCH_TENANTS", "100"))
    new_runs = (runs.NewRun(task=task, tenant_id=f"t{n % tenants}", **options) for n in range(number))
    return timed(runs.enqueue_many, new_runs)[0]


def enqueue_naps(number):
    enqueue_backlog(number, napping)


def enqueue_reads(number, kind="one query"):
    enqueue_backlog(number, reading, args=[kind])


def enqueue_slow_reads(number):
    enqueue_backlog(number, reading, queue_name="slow")


def enqueue_at(jobs):
    """Enqueue each (time, tenant, seconds) at its time, for a task that logs its start and sleeps."""
    left = deque(jobs)
    while left:
        time.sleep(max(left[0][0] - time.time(), 0))  # until the log's next arrival
        due = []
        while left and left[0][0] <= time.time():
            at, tenant, seconds = left.popleft()
            due.append(runs.NewRun(task=sleeping, args=[seconds, at], tenant_id=tenant))
        runs.enqueue_many(due)


def enqueue_named(task_name, number):
    enqueue_backlog(number, globals()[task_name])


def enqueue_kinds(names, number, tenants):
    """Enqueue runs of the named `KINDS`. Each tenant gets all of them."""
    kinds = [KINDS[name] for name in _random.choices(names, k=number)]
    runs.enqueue_many(
        runs.NewRun(task=each, args=args, tenant_id=f"t{n % tenants}") for n, (each, args) in enumerate(kinds)
    )


def enqueue_capped(number):
    """Enqueue empty tasks for a tenant with a cap of one. Unlike a flood's, they log their enqueue."""
    policy.put_override("capped", 1)
    runs.enqueue_many([runs.NewRun(task=noop, args=[time.time()], tenant_id="capped")] * number)


def cancel_capped():
    runs.cancel_many(tenant_id="capped")


def enqueue_holders(number, gate):
    runs.enqueue_many(runs.NewRun(task=holding, args=[gate], tenant_id=f"t{n}") for n in range(number))


def enqueue_segfault():
    runs.enqueue(segfault, tenant_id="bad")


def is_whole(commands=1):
    """With the README's settings, that is when each command's reserve has reported."""
    return WorkerStatus.objects.claiming().filter(reserve__gt=1).count() >= commands


def is_drained():
    return not Run.objects.filter(status="running").exists()


def enqueue_one():
    for_tenant(noop, "t0").enqueue(time.time())


def enqueue_lasting():
    for_tenant(lasting, "t0").enqueue(time.time())


def enqueue_flood(tenant, lengths):
    with transaction.atomic():
        for seconds in lengths:
            for_tenant(sleeping, tenant).enqueue(seconds)


def enqueue_quiet(tenant):
    for_tenant(noop, tenant).enqueue(time.time())


def enqueue_busy(tenants, number, shortest, longest):
    """Share a backlog of sleeping tasks among the tenants."""
    runs.enqueue_many(
        runs.NewRun(task=sleeping, args=[_random.uniform(shortest, longest)], tenant_id=f"busy{n % tenants}")
        for n in range(number)
    )


def enqueue_numbered(first, number, tenants):
    """Enqueue tasks that log their number when they start, and then sleep for a few seconds."""
    runs.enqueue_many(
        runs.NewRun(task=sleeping, args=[_random.uniform(2, 6), n], tenant_id=f"busy{n % tenants}")
        for n in range(first, first + number)
    )


def enqueue_mails(seconds, rate):
    """Let quiet tenants send no-ops at random times. Return how many."""
    times = sorted(_random.uniform(0, seconds) for _ in range(round(seconds * rate)))
    began = time.monotonic()
    for moment in times:
        time.sleep(max(began + moment - time.monotonic(), 0))  # the workload's pace
        enqueue_quiet(f"quiet{next(_numbers) % 50}")
    return len(times)


def enqueue_throttled(number, rate):
    policy.configure("throttled", rate=f"{rate}/s")
    runs.enqueue_many([runs.NewRun(task=noop, tenant_id="throttled")] * number)


def enqueue_long(gate):
    for_tenant(holding, "t0").enqueue(gate)


def enqueue_same(tenant):
    for_tenant(sleeping, tenant).enqueue(1, time.time())


def enqueue_imports(tenant, number, rows):
    runs.enqueue_many([runs.NewRun(task=importing, args=[rows], tenant_id=tenant)] * number)


def enqueue_report(tenant):
    for_tenant(reporting, tenant).enqueue(time.time())


def work(slots, *flags):
    become_worker(slots, *flags)


def enqueue_keyed(number, keys=1):
    runs.enqueue_many(runs.NewRun(task=noop, tenant_id="keyed", serial_key=n % keys) for n in range(number))


def enqueue_many_keys(number):
    enqueue_keyed(number, 100)


def time_handovers():
    """Time the outcomes that pass a key on, and keep the length of its line."""
    times = []
    for _ in range(5):
        enqueue_keyed(1)
        (lease,) = claim.claim_due(1).leases
        times.append(timed(runs.finish, [runs.Completed(lease, None)])[0])
    return median(times)
