"""A worker fires periodic tasks and prunes beside its claims."""

import itertools
import time
from datetime import timedelta
from functools import partial
from types import SimpleNamespace

import pytest
from django.db import connection
from django.db.models.signals import post_delete
from django.test import override_settings
from django.utils import timezone

from tenantfair import claim, metrics, policy, runs
from tenantfair.conf import get_settings
from tenantfair.exceptions import ConfigurationError
from tenantfair.models import PeriodicTick, Run, WorkerStatus
from tenantfair.periodic import RowTicker, SettingsTicker, fire_due, from_settings
from tenantfair.worker import Worker
from tenantfair.worker.databases import check_maintenance_rights
from tenantfair.worker.services import maintenance
from tests.periodic.support import HERE, at, configure, daily, report, row
from tests.support.db.rows import connect
from tests.support.metrics import reset_metrics
from tests.support.worker_parts import GATES, DispatcherRig, run_until_idle, running, until

pytestmark = pytest.mark.django_db(transaction=True)

LONG_AGO = at("2000-01-01 00:00")


def completed(tenant):
    return Run.objects.filter(tenant_id=tenant, status="completed").count()


def finished(status, days, count=1):
    when = timezone.now() - timedelta(days=days)
    Run.objects.bulk_create(
        Run(tenant_id="acme", task_path="a.b", status=status, finished_at=when) for _ in range(count)
    )


@pytest.mark.slow
def test_a_batch_worker_fires_what_is_due_runs_it_and_ends(settings):
    configure(
        settings,
        a=daily(every=10**9, tenants=f"{HERE}.three"),
        b=daily(every=10**9, tenants=f"{HERE}.raises"),
    )
    fire_due(using="default", now=LONG_AGO)
    row(every=10**9, tenant="row", open_from=LONG_AGO, check_at=LONG_AGO)

    assert run_until_idle() == run_until_idle() == 0

    assert [completed(tenant) for tenant in ("acme", "globex", "7", "row")] == [1, 1, 1, 1]
    assert PeriodicTick.objects.get(name="b").last_tick_at is None


def test_a_slow_callable_stops_neither_claims_nor_other_ticks(settings):
    configure(settings, a=daily(every=0.1, tenants=f"{HERE}.slow"), b=daily(every=0.1))
    with running(Worker(interval=0.05)):
        GATES.wait("tenants asked")
        runs.enqueue(report, tenant_id="globex")
        before = completed("acme")
        until(lambda: completed("globex") and completed("acme") > before + 1, "other work goes on")
        assert not Run.objects.filter(tenant_id="slow").exists()
        GATES["tenants"].set()
        until(lambda: completed("slow"), "the slow entry fires")


@pytest.mark.slow
def test_ticks_go_on_after_the_connection_is_lost():
    row(every=1)
    with running(Worker(interval=0.05, worker_id="cut")), connection.cursor() as cursor:
        until(Run.objects.exists, "a tick fires")
        cursor.execute(
            "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity"
            " WHERE datname = current_database() AND application_name = 'cut'"
        )
        before = Run.objects.count()
        until(lambda: Run.objects.count() > before, "the next tick fires")


@pytest.mark.slow
def test_a_key_function_that_hangs_stops_only_its_own_ticks(settings):
    GATES["open"].set()
    slowly = f"{HERE}.keyed_slowly"
    configure(settings, a=daily(every=0.1, task=slowly, args=["shut"], tenant="entry"), b=daily(every=0.1))
    for tenant, gate in (("hanging", "shut"), ("keyed", "open")):
        row(every=1, tenant=tenant, task=slowly, args=[gate], open_from=LONG_AGO, check_at=LONG_AGO)
    with running(Worker(interval=0.05)):
        until(lambda: completed("keyed") and completed("acme") > 1, "other ticks go on")
        assert not Run.objects.filter(tenant_id__in=["entry", "hanging"]).exists()
        GATES["shut"].set()
        until(lambda: completed("entry") and completed("hanging"), "the slow ticks fire")


def test_a_receiver_of_deletions_that_hangs_stops_no_tick(settings):
    def hang(**_):
        GATES["deleting"].set()
        GATES.wait("deleted")

    configure(settings, a=daily(every=0.1, tenant="globex"))
    settings.TENANTFAIR |= {"RETENTION": {"failed": 0}}
    finished("failed", 1)
    post_delete.connect(hang, sender=Run)
    try:
        with running(Worker(interval=0.05)):
            GATES.wait("deleting")
            before = completed("globex")
            until(lambda: completed("globex") > before + 1, "ticks go on")
            GATES["deleted"].set()
    finally:
        post_delete.disconnect(hang, sender=Run)


@pytest.mark.slow
def test_a_batch_worker_that_replaces_another_fires_no_later_tick(settings):
    configure(settings, a=daily(every=3600))
    fire_due(using="default", now=LONG_AGO - timedelta(seconds=1))
    row(every=3600, tenant="row", open_from=LONG_AGO, check_at=LONG_AGO)
    began_at = time.monotonic() - 2 * 3600

    assert run_until_idle(began_at=began_at) == run_until_idle(began_at=began_at) == 0

    ages = [timezone.now() - tick for tick in Run.objects.values_list("tick", flat=True)]
    assert [age > timedelta(hours=2) for age in ages] == [True, True]


@pytest.mark.slow
def test_a_session_from_a_read_only_time_is_replaced(settings, caplog):
    configure(settings, a=daily(every=0.1))
    database = connection.ops.quote_name(connection.settings_dict["NAME"])
    connection.ensure_connection()
    with running(Worker(interval=0.05, worker_id="cut", listen=False)), connect() as session:
        until(lambda: completed("acme"), "a tick fires")
        session.execute(f"ALTER DATABASE {database} SET default_transaction_read_only = on")
        try:
            session.execute(
                "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity"
                " WHERE datname = current_database() AND application_name = 'cut'"
            )
            until(
                lambda: any(
                    "eriodic task" in text and "read-only" in text.lower() for text in caplog.messages
                ),
                "the maintenance thread has a read-only session",
            )
        finally:
            session.execute(f"ALTER DATABASE {database} RESET default_transaction_read_only")
        before = Run.objects.count()
        until(lambda: Run.objects.count() > before, "the next tick fires")


@pytest.mark.slow
def test_ticks_that_a_lock_held_up_fire_within_seconds_of_its_end(settings, monkeypatch, caplog):
    seconds = itertools.count()
    monkeypatch.setattr(from_settings, "time", SimpleNamespace(monotonic=lambda: next(seconds)))
    configure(settings, a=daily())
    row(tenant="row")
    tickers = SettingsTicker("default"), RowTicker("default")

    def fire(second):
        for ticker in tickers:
            ticker.fire(at("2090-01-01 06:00") + timedelta(seconds=second))

    with connect() as session, session.transaction(), connection.cursor() as cursor:
        session.execute("LOCK TABLE tenantfair_run")
        cursor.execute("SET lock_timeout = 10")
        for second in range(5):
            fire(second)
        cursor.execute("RESET lock_timeout")
    fire(5)

    assert "lock timeout" in caplog.text
    assert sorted(Run.objects.values_list("tenant_id", flat=True)) == ["acme", "row"]


def test_the_error_of_a_receiver_of_deletions_is_logged_at_a_bounded_length(settings, caplog):
    def refuse(**_):
        raise ValueError("x" * 10**7)

    settings.TENANTFAIR = {**settings.TENANTFAIR, "RETENTION": {"completed": 0}}
    finished("completed", 1)
    post_delete.connect(refuse, sender=Run)
    try:
        assert run_until_idle() == 0
    finally:
        post_delete.disconnect(refuse, sender=Run)
    assert "Pruning failed" in caplog.text
    assert len(caplog.text) < 50_000


@pytest.mark.slow
def test_workers_side_by_side_prune_each_state_by_its_own_age(settings):
    ages = {"completed": timedelta(days=1), "failed": 10 * 86_400, "cancelled": None}
    settings.TENANTFAIR = {**settings.TENANTFAIR, "RETENTION": ages}
    finished("completed", 2, count=700)
    for status, days in (("completed", 0), ("failed", 2), ("failed", 11), ("cancelled", 999)):
        finished(status, days)

    with running(Worker(interval=0.05)), running(Worker(interval=0.05)):
        until(lambda: Run.objects.count() <= 3, "the old runs are pruned")

    now = timezone.now()
    left = {(run.status, (now - run.finished_at).days) for run in Run.objects.all()}
    assert left == {("completed", 0), ("failed", 2), ("cancelled", 999)}


@pytest.mark.slow
@pytest.mark.parametrize(("retention", "left"), [(None, 450), ({"completed": 0}, 0)])
def test_a_batch_worker_prunes_to_the_end_but_only_if_asked(settings, retention, left):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "RETENTION": retention}
    finished("completed", 999, count=450)
    assert run_until_idle() == 0
    assert Run.objects.count() == left


@pytest.mark.parametrize(
    "retention", [30, {"poisoned": 1}, {"failed": -1}, {"failed": "30"}, {"failed": True}]
)
def test_a_bad_retention_is_refused(settings, retention):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "RETENTION": retention}
    with pytest.raises(ConfigurationError, match="RETENTION"):
        get_settings()


@pytest.mark.parametrize(
    ("used", "grant"),
    [
        (
            {"PERIODIC": {"a": daily()}},
            "GRANT SELECT, INSERT, UPDATE ON tenantfair_periodictick TO tf_ticks;",
        ),
        ({"RETENTION": {"failed": "1s"}}, "GRANT DELETE ON tenantfair_run TO tf_ticks;"),
    ],
)
def test_a_role_needs_rights_only_for_what_the_settings_use(settings, used, grant):
    with connection.cursor() as cursor:
        cursor.execute("CREATE ROLE tf_ticks; SET ROLE tf_ticks")
        try:
            check_maintenance_rights(Worker().config)
            settings.TENANTFAIR = {**settings.TENANTFAIR, **used}
            with pytest.raises(ConfigurationError, match=grant):
                check_maintenance_rights(Worker().config)
        finally:
            cursor.execute("RESET ROLE; DROP ROLE tf_ticks")


def test_a_role_without_rights_on_the_new_tables_still_works(monkeypatch, caplog):
    caplog.set_level("INFO", "tenantfair.worker")
    runs.enqueue(report, tenant_id="acme")
    with connection.cursor() as cursor:
        cursor.execute(
            "CREATE ROLE tf_ticks; GRANT ALL ON ALL TABLES IN SCHEMA public TO tf_ticks;"
            " REVOKE ALL ON tenantfair_periodictask, tenantfair_periodictick FROM tf_ticks"
        )
        try:
            monkeypatch.setitem(connection.settings_dict["OPTIONS"], "assume_role", "tf_ticks")
            assert run_until_idle() == 0
        finally:
            cursor.execute("DROP OWNED BY tf_ticks; DROP ROLE tf_ticks")
    assert completed("acme") == 1
    events = [getattr(record, "event", None) for record in caplog.records]
    assert "periodic_not_granted" in events
    assert "timekeeper_failed" not in events


def test_no_worker_prunes_what_another_live_one_is_to_keep(settings):
    finished("completed", 5)
    finished("failed", 5)
    settings.TENANTFAIR = {**settings.TENANTFAIR, "RETENTION": {"completed": timedelta(days=30)}}
    with running(Worker(interval=0.05)):
        until(WorkerStatus.objects.exists, "the worker reports")
        ages = dict.fromkeys(["completed", "failed"], timedelta(days=1))
        with override_settings(TENANTFAIR={**settings.TENANTFAIR, "RETENTION": ages}):
            assert run_until_idle() == 0

    assert Run.objects.get().status == "completed"


def lose_wakeups():
    with connection.cursor() as cursor:
        cursor.execute("DELETE FROM tenantfair_nudge")


@pytest.mark.parametrize("until_idle", [False, True])
def test_a_lost_wakeup_is_swept_logged_and_counted(until_idle, caplog):
    policy.synchronize()
    reset_metrics()
    runs.enqueue(report, tenant_id="secret")
    lose_wakeups()
    assert not claim.due_work_exists()

    with running(Worker(interval=3600, until_idle=until_idle)):
        until(lambda: completed("secret"), "the run completes")

    (record,) = [each for each in caplog.records if getattr(each, "event", "") == "wakeups_lost"]
    assert (record.levelname, "secret" in record.getMessage()) == ("WARNING", False)
    assert "maintenance" in record.threadName
    assert metrics.snapshot()["tenantfair_lost_wakeups_total", ()] == 1


def test_sweeps_are_five_seconds_apart_and_go_around_the_ring(monkeypatch):
    policy.synchronize()
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    monkeypatch.setattr(maintenance, "time", clock)
    monkeypatch.setattr(claim.parking, "sweep_ring", partial(claim.parking.sweep_ring, limit=2))
    for tenant in "abc":
        runs.enqueue(report, tenant_id=tenant)
    service = maintenance.Maintenance(DispatcherRig(threads=1).dispatcher.context)

    def sweep_after(seconds):
        lose_wakeups()
        reset_metrics()
        clock.now += seconds
        service._sweep()
        return metrics.snapshot().get(("tenantfair_lost_wakeups_total", ()), 0)

    assert [sweep_after(seconds) for seconds in (0, 4, 1, 5)] == [2, 0, 1, 2]
