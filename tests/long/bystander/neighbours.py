"""The table of what a neighbour does. Each function returns while the neighbour's work is still unfinished.

Where a worker's maintenance serves both tenants, the bystander asks last and must not be served last.
`scene.send()` and `scene.keep_up()` give a task the form of the set-up: a coroutine, or a Celery task.
"""

import secrets
from datetime import timedelta
from functools import partial

from django.db import transaction
from django.db.models import Max
from django.utils import timezone

from tenantfair import metadata, policy, runs
from tenantfair.core.task_options import MAX_RETRY_LIMIT
from tenantfair.current.run_metadata import MAX_BYTES
from tenantfair.db import Database
from tenantfair.models import Partition, PeriodicTask, Run
from tenantfair.runs.upkeep.expiring import expire_in_batches
from tests.long.bystander.tasks import (
    LARGEST,
    addressed,
    call_c,
    debounced,
    misbehave,
    overrun,
    pausable,
    query,
    watched,
    work,
)
from tests.support.db.refusals import allow
from tests.support.db.rows import result
from tests.support.db.threads import in_django_thread

NEIGHBOUR, BYSTANDER = "neighbour", "other"
THREADS = 20
IN_THREADS = ("defaults", "loop")
TABLE = {}


def row(function=None, *, flags=(), keys=None, restarts=None):
    """Add a row, whose worker gets `flags`, and `keys` in its settings.

    `restarts` has the set-ups in which other runs may start again, each with the manual's words for that.
    """
    if function is None:
        return partial(row, flags=flags, keys=keys, restarts=restarts)
    function.flags, function.keys, function.restarts = flags, keys or {}, restarts or {}
    TABLE[function.__name__] = function
    return function


def of(tenant):
    return Run.objects.filter(scope_key=tenant)


def flood(count, task, *args, each=lambda number: {}, **options):
    return runs.enqueue_many(
        runs.NewRun(task=task, tenant_id=NEIGHBOUR, **{"args": args, **options, **each(number)})
        for number in range(count)
    )


def last(rows, column):
    return rows.aggregate(last=Max(column))["last"]


# Tasks that behave badly


@row
def computes(scene):
    scene.send(scene.size, misbehave, "compute")
    scene.until_starts(scene.lent)


@row
def hangs(scene):
    scene.send(scene.size, work, scene.never)
    scene.until_starts(scene.lent)


@row(
    restarts=dict.fromkeys(
        IN_THREADS, "The other runs of the process may then start again, but they don't fail."
    )
)
def crashes(scene):
    scene.keep_up(3, misbehave, "crash")
    scene.until(lambda: sum(bool(line["child"]) for line in scene.starts(NEIGHBOUR)) > 3, "it is isolated")


@row(flags=["--max-rss=160MB"])
def leaks_memory(scene):
    scene.keep_up(2, misbehave, "leak")
    scene.until(lambda: len(scene.ledger.processes()) > scene.processes, "a process is replaced")


@row
def cancels_and_resubmits(scene):
    hangs(scene)
    # In a pool, each cancel costs the start of a process.
    for _ in range(2 if scene.is_pool else THREADS):
        scene.cancel(of(NEIGHBOUR).exclude(claim_token=None))
        scene.send(scene.lent, work, scene.never)
    scene.worker.until_said(
        "no longer this worker's" if scene.is_pool else "its task may go on for CANCEL_GRACE"
    )


@row
def times_out(scene):
    flood(scene.size, overrun)
    scene.until(lambda: any(line["child"] for line in scene.starts(NEIGHBOUR)), "it is isolated")


def _blocks_beside_a_c_call(scene, seconds, *, timeout=None, then=lambda: None):
    """Let three tasks block until they are stuck. Then a run of the bystander keeps the GIL beside them."""
    gate = scene.gate()
    # Both tenants are above their share, so these runs are in the process that lends threads.
    scene.send(1, work, str(gate), tenant=BYSTANDER)
    scene.until_starts(2, BYSTANDER)
    scene.send(1, call_c, str(gate), seconds, tenant=BYSTANDER)
    scene.until_starts(3, BYSTANDER)
    scene.send(3, work, scene.never, timeout=timeout)
    scene.until_starts(3)
    then()
    if scene.is_pool:
        scene.until(lambda: len(scene.ledger.events("end")) >= 3, "they are interrupted")
    else:
        scene.until(lambda: scene.worker.said().count("does not stop") >= 3, "they are stuck")
    flood(1, work, run_after="1d")
    gate.open()


@row
def is_stuck_past_its_limit_while_the_bystander_makes_a_c_call(scene):
    _blocks_beside_a_c_call(scene, 3, timeout=1)


@row(keys={"CANCEL_GRACE": 1})
def is_cancelled_while_it_blocks(scene):
    # Longer than a frozen worker gets to stop the task of a lost run.
    _blocks_beside_a_c_call(scene, 7, then=lambda: scene.cancel(of(NEIGHBOUR)))


@row
def fails(scene):
    flood(scene.size, misbehave, "fail", retry_limit=100)
    scene.until_starts(3 * THREADS)


@row
def asks_for_retries_for_ever(scene):
    flood(THREADS, misbehave, "ask for a retry", retry_limit=MAX_RETRY_LIMIT)
    scene.until(of(NEIGHBOUR).filter(failures__gt=3).exists, "a run has come back several times")


@row
def is_refused_by_its_service(scene):
    flood(scene.size, misbehave, "be refused", retry_limit=0)
    held = Partition.objects.filter(pk=NEIGHBOUR, queue_pauses__default__held_for__gt=2.5)
    scene.until(held.exists, "one hold has followed another")
    assert not of(NEIGHBOUR).exclude(finished_at=None).exists()


@row
def snoozes_waits_and_yields_for_ever(scene):
    flood(5, misbehave, "yield")
    flood(scene.size, misbehave, each=lambda number: {"args": [("snooze", "wait")[number % 2]]})
    scene.until_starts(3 * THREADS)


@row
def sends_large_arguments(scene):
    scene.send(scene.size // 20, work, scene.never, "x" * 250_000)
    scene.until_starts(scene.lent)


@row
def has_the_largest_arguments(scene):
    scene.keep_up(3, work, None, "x" * LARGEST)
    scene.until_completions(3)


@row
def has_the_largest_results(scene):
    scene.keep_up(3, misbehave, "return much")
    scene.until_completions(3)


@row
def has_the_largest_states(scene):
    flood(3, misbehave, "save much")
    scene.until(of(NEIGHBOUR).filter(checkpoint_seq__gt=1).exists, "a state is read and saved again")


@row
def has_the_largest_metadata(scene):
    # Random, so that PostgreSQL cannot compress it.
    with metadata(x=secrets.token_urlsafe(MAX_BYTES)[: MAX_BYTES - len('{"x":""}')]):
        flood(scene.size, misbehave, "snooze")
    scene.until_starts(3 * THREADS)


@row
def meets_a_full_database(scene):
    """With three more tenants, so that the reserve is full too."""
    for tenant in (NEIGHBOUR, "second", "third", "fourth"):
        scene.send(scene.size // 4, query, "reports", tenant=tenant, timeout=2)
        scene.until_starts(1, tenant)
    scene.worker.until_said("waits for a connection to 'reports'")


@row
def needs_two_connections(scene):
    allow(scene.role, 4)
    scene.send(scene.size, query, "reports", "archive")
    scene.until_completions(4)


@row
def leaves_things_on_its_threads(scene):
    ways = ["litter", "leave a loop"]
    if scene.is_pool:
        scene.cite("running/deploy.md", "module globals and thread-locals, one after another")
        ways.remove("litter")
    flood(scene.size, misbehave, each=lambda number: {"args": [ways[number % len(ways)]]})
    scene.until_starts(scene.processes + 2 if scene.is_pool else 3 * THREADS)
    assert not of(NEIGHBOUR).filter(failures__gt=0).exists()
    assert "the worker failed around" not in scene.worker.said()


# Each feature, many times


@row
def uses_keys_priorities_and_delays(scene):
    flood(scene.size, work, scene.never, serial_key="one")
    for options in (
        lambda number: {"serial_key": number},
        lambda number: {"unique_key": number},
        lambda number: {"priority": number % 201 - 100, "run_after": timedelta(milliseconds=number)},
    ):
        flood(scene.size, work, scene.never, each=options)
    scene.until_starts(scene.lent)


@row(keys={"QUEUE_RATES": {"default": {"rate": "1000/s", "burst": 1000}}})
def waits_for_its_rate_in_a_queue(scene):
    policy.configure(NEIGHBOUR, queue_rates={"default": {"rate": "1/h", "burst": 1}})
    flood(scene.size, work)
    scene.until_completions(1)


@row
def is_found_by_a_tenant_function(scene):
    calls = [(NEIGHBOUR, scene.never)] * scene.size + [(BYSTANDER,)]
    *_, own = runs.enqueue_many(runs.NewRun.of(addressed, *args) for args in calls)
    assert (of(NEIGHBOUR).count(), runs.get(own).tenant_id) == (scene.size, BYSTANDER)
    scene.until_starts(scene.lent)


@row
def opens_batches(scene):
    member = runs.NewRun(task=work, args=[scene.never])
    runs.enqueue_batch([member] * scene.size, tenant_id=NEIGHBOUR)
    with transaction.atomic():
        for _ in range(scene.size):
            runs.enqueue_batch([member], then=[member], tenant_id=NEIGHBOUR)
    runs.enqueue_batch([runs.NewRun(task=work)], then=[runs.NewRun(task=work)], tenant_id=BYSTANDER)


@row
def debounces(scene):
    for _ in range(2):
        flood(scene.size, debounced, each=lambda number: {"args": [number, scene.never]})
    runs.enqueue(debounced, args=[1], tenant_id=BYSTANDER)


@row
def needs_follow_ups(scene):
    def ask():
        flood(scene.size, work, run_after="1d", each=lambda number: {"unique_key": number})
        runs.enqueue(work, tenant_id="later", run_after="1d", unique_key=1)

    keyed = Run.objects.filter(unique_key__isnull=False, scope_key__in=[NEIGHBOUR, "later"], finished_at=None)
    ask()
    with transaction.atomic():
        ask()
        # The runs that have absorbed these enqueues end before the commit.
        result(in_django_thread(lambda: [runs.cancel_many(tenant_id=each) for each in (NEIGHBOUR, "later")]))
    scene.until(lambda: keyed.count() > scene.size, "all have been followed up")
    assert last(of("later"), "pk") < last(of(NEIGHBOUR), "pk")


@row
def lets_runs_expire(scene):
    hangs(scene)
    policy.pause("paused")
    with transaction.atomic():
        flood(scene.size, work, scene.never, expires=0.001)
        runs.enqueue(work, tenant_id="paused", expires=0.001)
    late = Run.objects.exclude(expires_at=None)
    scene.until(lambda: not late.filter(finished_at=None).exists(), "all have expired")
    assert last(of("paused"), "finished_at") < last(of(NEIGHBOUR), "finished_at")


@row
def lets_runs_with_on_end_expire(scene):
    def told(tenant):
        return of(tenant).filter(followed_end__isnull=False)

    flood(scene.size, watched, scene.never, run_after="2d", expires="1d")
    runs.enqueue(watched, tenant_id="later", run_after="2d")
    # One commit, so that the other tenant's end is recorded behind all of them.
    with transaction.atomic():
        assert sum(expire_in_batches(Database("default"), timezone.now() + timedelta(days=4))) == scene.size
        runs.cancel_many(tenant_id="later")
    scene.until(told("later").filter(status="completed").exists, "the later end is told")
    scene.until(lambda: told(NEIGHBOUR).count() == scene.size, "all ends are runs")
    assert last(told("later"), "pk") < last(told(NEIGHBOUR), "pk")
    runs.enqueue(watched, tenant_id=BYSTANDER)
    scene.until(told(BYSTANDER).exists, "the bystander's end is a run")


@row
def has_runs_of_a_paused_task(scene):
    policy.pause_task(pausable)
    flood(scene.size, pausable, scene.never)
    runs.enqueue(pausable, tenant_id=BYSTANDER)
    scene.until(of(BYSTANDER).exclude(paused_due_at=None).exists, "the bystander's run is set aside")
    policy.resume_task(pausable)


@row
def schedules_periodic_tasks(scene):
    due = timezone.now() - timedelta(days=1)

    def schedule(tenant, name, *args):
        return PeriodicTask(
            tenant=tenant, name=name, task=work.module_path, args=args, every=86_400, open_from=due
        )

    with transaction.atomic():
        rows = [schedule(NEIGHBOUR, number, scene.never) for number in range(scene.size)]
        PeriodicTask.objects.bulk_create([*rows, schedule(BYSTANDER, "daily")])
    scene.until(lambda: of(NEIGHBOUR).count() >= scene.size, "all have fired")
    assert of(BYSTANDER).exclude(tick=None).earliest("pk").pk < last(of(NEIGHBOUR), "pk")


@row
def cancels_in_bulk(scene):
    hangs(scene)
    flood(scene.size, work, run_after="1d")
    scene.meanwhile(lambda: runs.cancel_many(tenant_id=NEIGHBOUR, state="scheduled"))
