"""Work that only a worker can release asks for a thread, so that it is not stranded at zero workers."""

from datetime import timedelta
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.db import connection
from django.utils import timezone

from tenantfair import monitoring, policy, runs
from tenantfair.db import Database
from tenantfair.models import Partition, PeriodicTask, Policy, Run
from tenantfair.periodic import fire_due
from tenantfair.runs.upkeep import passes
from tenantfair.worker import Worker
from tests.moving.support import enqueue, forward, move
from tests.support.docs_pages import DOCS, blocks
from tests.support.factories import LONG_AGO, claim, policy_in_force, run_in
from tests.support.tasks import add
from tests.support.worker_parts import GATES, running, until
from tests.worker.slow_tasks import blocked

commits = pytest.mark.django_db(transaction=True)

NONE, FIRST, MAIL = (0, 0, 0), (1, 0, 0), (0, 1, 0)


@pytest.fixture(autouse=True)
def _policy(db):
    policy_in_force()


def wanted():
    return tuple(map(int, monitoring.wanted_threads(["default", "mail"]).values()))


def execute(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)


def do_upkeep():
    for each in passes.PASSES:
        each.finish(Database("default"))


def mail(**options):
    return runs.enqueue(add, args=[1], tenant_id="acme", queue_name="mail", **options)


@pytest.fixture(autouse=True)
def _any_queue(settings):
    settings.TASKS = {"default": settings.TASKS["default"] | {"QUEUES": []}}


def tenants_pause():
    mail()
    policy.pause("acme", until="1h")
    yield
    Partition.objects.update(paused_until=LONG_AGO)


def queues_pause():
    mail()
    policy.pause_queue("mail", until="1h")
    yield
    Policy.objects.update(queue_pause_ends={"mail": LONG_AGO.isoformat()})


def interrupted_resume():
    mail()
    policy.pause_task(add)
    yield
    Policy.objects.update(paused_tasks=[])


def serial_key_of_a_cancelled_run():
    yield
    first, _ = mail(serial_key="k"), mail(serial_key="k")
    claim()
    runs.cancel(first)
    execute("UPDATE tenantfair_handover SET not_before = '-infinity'")


def expiry_before_a_stage():
    member = runs.NewRun(task=add, args=[1], tenant_id="acme", run_after="1h", expires="2h")
    runs.enqueue_batch(
        [member], on_failure=runs.NewRun(task=add, args=[1], tenant_id="acme", queue_name="mail")
    )
    yield
    Run.objects.update(expires_at=LONG_AGO)


def follow_up():
    yield
    first = mail(unique_key="k")
    mail(unique_key="k")
    # The record that a start leaves if the second enqueue commits after it.
    execute("CREATE TEMPORARY TABLE unseen AS TABLE tenantfair_absorbed")
    runs.cancel(first)
    execute("INSERT INTO tenantfair_absorbed OVERRIDING SYSTEM VALUE TABLE unseen; DROP TABLE unseen")


@commits
@pytest.mark.parametrize(
    "situation",
    [
        tenants_pause,
        queues_pause,
        interrupted_resume,
        serial_key_of_a_cancelled_run,
        expiry_before_a_stage,
        follow_up,
    ],
)
def test_upkeep_asks_for_a_thread_from_when_it_is_due_until_it_is_done(situation):
    steps = situation()
    next(steps)
    assert wanted() == NONE

    next(steps, None)
    assert wanted() == FIRST

    do_upkeep()
    assert wanted() == MAIL


def test_upkeep_asks_for_no_thread_beside_those_of_another_queue():
    list(tenants_pause())
    run_in("queued", tenant_id="globex", queue_name="mail")

    assert wanted() == MAIL


@pytest.mark.parametrize(("every", "expected"), [(290, FIRST), (10**9, NONE)])
@pytest.mark.parametrize("kind", ["entry", "row"])
def test_a_schedule_asks_for_a_thread_while_it_is_new_and_before_each_tick(settings, kind, every, expected):
    schedule = {"task": add.module_path, "args": [1], "tenant": "acme", "every": every}
    if kind == "entry":
        settings.TENANTFAIR = settings.TENANTFAIR | {"PERIODIC": {"digest": schedule}}
    else:
        PeriodicTask.objects.create(name="digest", **schedule)
    assert wanted() == FIRST

    fire_due(using="default")
    runs.cancel_many(tenant_id="acme")

    assert wanted() == expected


def test_an_overdue_tick_asks_for_a_thread(settings):
    daily = {"task": add.module_path, "args": [1], "tenant": "acme", "every": "1d"}
    settings.TENANTFAIR = settings.TENANTFAIR | {"PERIODIC": {"digest": daily}}
    fire_due(using="default", now=timezone.now() - timedelta(days=2))

    assert (Run.objects.count(), wanted()) == (0, FIRST)


@commits
def test_a_late_run_of_a_moved_tenant_asks_for_a_thread_until_it_is_forwarded(east):
    enqueue()
    move()
    assert wanted() == NONE

    run_in("queued", queue_name="mail")
    assert wanted() == FIRST

    forward()
    assert wanted() == NONE
    assert int(monitoring.wanted_threads(["mail"], using=east)["mail"]) == 1


@pytest.mark.parametrize("may_read_schedules", [True, False])
def test_the_role_that_serves_the_gauges_needs_no_further_right(monkeypatch, may_read_schedules):
    monkeypatch.setattr("tenantfair.monitoring.wanted.TENANTS", 0)
    policy.configure("acme", parent="holding")
    list(tenants_pause())
    grants = [each.text for each in blocks(DOCS / "reference/databases.md") if "TO shop_web" in each.text]
    execute(grants[0] + next(text for text in grants if "to serve the gauges" in text))
    if not may_read_schedules:
        execute("REVOKE ALL ON tenantfair_periodictask, tenantfair_periodictick FROM shop_web")

    execute("SET LOCAL ROLE shop_web")

    assert wanted() == FIRST


@commits
@pytest.mark.slow
@pytest.mark.usefixtures("unshared_threads")
def test_from_zero_workers_up_and_back():
    for _ in range(12):
        runs.enqueue(blocked, args=["autoscaled"], tenant_id="acme", queue_name="mail")
    policy.pause("acme", until="1h")
    assert wanted() == NONE
    Partition.objects.update(paused_until=LONG_AGO)
    assert wanted() == FIRST

    options = {"listen": False, "interval": 0.05, "concurrency": 2}
    with running(Worker(queues=["default"], **options)):
        until(lambda: wanted() == (0, 10, 0), "the pause ends")
    with running(Worker(queues=["mail"], **options)):
        until(lambda: Run.objects.exclude(claim_token=None).count() == 2, "the worker is full")
        assert wanted() == (0, 10, 0)
        GATES["autoscaled"].set()
        until(lambda: not Run.objects.filter(finished_at=None).exists(), "all runs have finished")

    assert (wanted(), Run.objects.filter(status="completed").count()) == (NONE, 12)


def test_health_accepts_zero_workers_on_request_until_a_run_stalls():
    call_command("tenantfair_health", "--min-workers=0", stdout=StringIO())
    run_in("queued", wake_at=LONG_AGO, enqueued_at=LONG_AGO)

    with pytest.raises(CommandError):
        call_command("tenantfair_health", "--min-workers=0", stdout=StringIO())
