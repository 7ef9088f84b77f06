"""One worker on two databases: what holds for the process as a whole, and what stays apart."""

import logging
import threading
from collections import Counter
from contextlib import contextmanager

import pytest
from django.core.management import CommandError, call_command
from django.db import OperationalError, connections

from tenantfair import claim, runs, schema
from tenantfair.compat import task
from tenantfair.exceptions import DatabasesUnavailable, SchemaMismatch, UnknownDatabase
from tenantfair.models import Run, WorkerStatus
from tenantfair.monitoring import request_drain
from tenantfair.worker import EXIT_DRAINED, EXIT_UNDRAINED, Worker
from tenantfair.worker.databases import DatabaseState
from tenantfair.worker.runtime import Runtime
from tests.support.db.many_databases import EAST, east  # noqa: F401
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.worker_parts import GATES, run_until_idle, running, until
from tests.worker.worker_tasks import meet, thread_name


@pytest.fixture(autouse=True)
def connectable(east, django_db_blocker):  # noqa: F811
    """Let threads connect to the second alias, which Django's test case does not know."""
    with django_db_blocker.unblock():
        yield


@pytest.fixture
def lasting_reservations(monkeypatch):
    """On a busy machine a claim could outlast its reservation, and its runs would be given back."""
    for bound in ("_SHORTEST_RESERVATION", "_LONGEST_RESERVATION"):
        monkeypatch.setattr(f"tenantfair.worker.thread_pool.{bound}", LONGEST_WAIT_SECONDS)


@task
def relay(tenants):
    if tenants:
        runs.enqueue(relay, args=[tenants[1:]], tenant_id=tenants[0])


def enqueue(*tenants, each=1):
    return [runs.enqueue(thread_name, tenant_id=tenant) for tenant in tenants for _ in range(each)]


def completed(alias):
    return Run.objects.using(alias).filter(status="completed").count()


def worker(**options):
    return Worker(**{"listen": False, "interval": 0.05, **options})


@contextmanager
def on_east(owner, name, interfere):
    """Call `interfere` after each call of a function for the second database."""
    original = getattr(owner, name)

    def call(*arguments, **options):
        result = original(*arguments, **options)
        if EAST in (options.get("using"), *arguments):
            interfere()
        return result

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, name, call)
        yield


def raising(error):
    def interfere():
        raise error

    return interfere


@pytest.mark.slow
def test_the_command_serves_the_databases_that_it_is_given_or_else_all(monkeypatch):
    batch = ("tenantfair_worker", "--batch", "--no-listen", "--verbosity=0")
    enqueue("acme", "e")
    call_command(*batch, database=EAST)
    assert (completed("default"), completed(EAST)) == (0, 1)

    enqueue("e")
    call_command(*batch, "--database=default", f"--database={EAST}", "--database=default")
    assert (completed("default"), completed(EAST)) == (1, 2)

    assert Worker().config.aliases == ("default", EAST)
    with pytest.raises(CommandError, match="not 'west'"):
        call_command(*batch, "--database=default", "--database=west")
    monkeypatch.setitem(connections.settings, "west", connections.settings["default"])
    with pytest.raises(UnknownDatabase):
        Worker(using=["default", "west"])


def test_a_batch_ends_only_when_no_task_has_left_work_on_another_database(caplog):
    caplog.set_level(logging.DEBUG, "tenantfair.worker")
    runs.enqueue(relay, args=[["e", "acme", "e", "acme"]], tenant_id="acme")

    assert run_until_idle(interval=3600) == EXIT_DRAINED

    assert (completed("default"), completed(EAST)) == (3, 2)
    settled = [record for record in caplog.records if getattr(record, "event", None) == "run_settled"]
    # A slow claim can lose its threads to the other database, and its run is then given back unstarted.
    ends = Counter(record.database for record in settled if record.outcome == "completed")
    assert ends == {"default": 3, EAST: 2}
    assert all(record.getMessage().startswith(f"[{record.database}] Run ") for record in settled)


def test_a_batch_ends_although_one_database_answers_slowly():
    """The main thread asks once a second whether all are idle. Here that happens during every poll."""
    mine = worker(until_idle=True)
    enqueue("acme", "e")

    with on_east(claim, "next_claim_in", mine._databases.stop_if_all_idle), running(mine) as code:
        assert code.result(LONGEST_WAIT_SECONDS) == EXIT_DRAINED

    assert (completed("default"), completed(EAST)) == (1, 1)


@pytest.mark.slow
def test_max_tasks_counts_the_starts_on_all_databases():
    enqueue("acme", "e", each=6)

    assert worker(max_tasks=7, concurrency=4).run() == EXIT_DRAINED

    assert completed("default") + completed(EAST) == 7


@pytest.mark.slow
def test_one_database_can_fill_the_worker_and_each_then_sees_it_full(lasting_reservations):
    held = [runs.enqueue(meet, args=["fills the worker"], tenant_id="e") for _ in range(2)]
    with running(worker(concurrency=2, reserve=0, worker_id="both")) as code:
        until(lambda: all(runs.get(run).state == "claimed" for run in held), "both threads are busy")
        waiting = enqueue("acme", "e2")
        until(lambda: {runs.explain(run).reason for run in waiting} == {"workers_full"}, "both see it full")

        request_drain("both", using=EAST)
        until(lambda: WorkerStatus.objects.get().is_draining, "the whole worker drains")
        GATES["fills the worker"].set()
        assert code.result(LONGEST_WAIT_SECONDS) == EXIT_DRAINED

    assert (completed("default"), completed(EAST)) == (0, 2)
    assert not WorkerStatus.objects.exists()
    assert not WorkerStatus.objects.using(EAST).exists()


@pytest.mark.slow
def test_with_shared_slots_long_runs_on_one_database_do_not_collect_the_threads(
    settings, lasting_reservations
):
    settings.TENANTFAIR |= {"SHARE": "slots", "DEFAULT_MAX_ACTIVE_RUNS": 10}
    for number in range(10):
        runs.enqueue(meet, args=[f"long run {number}"], tenant_id="acme")
    long_runs = Run.objects.filter(claim_token__isnull=False)

    with running(worker(concurrency=4, reserve=0)):
        until(lambda: long_runs.count() == 4, "the long runs have every thread")
        enqueue("e1", "e2", "e3", each=15)
        GATES["long run 0"].set()
        until(lambda: completed(EAST) >= 3, "the worker has seen three tenants there")
        for number in (1, 2):
            GATES[f"long run {number}"].set()
        until(lambda: completed("default") == 3 and completed(EAST) >= 15, "the short runs get threads")
        held = long_runs.count()
        for number in range(10):
            GATES[f"long run {number}"].set()

    assert held == 1


def test_long_runs_on_two_databases_leave_one_reserve_that_serves_both(settings, lasting_reservations):
    settings.TENANTFAIR |= {"SHARE": "slots", "DEFAULT_MAX_ACTIVE_RUNS": 100}

    def start_long_runs(tenant, alias, count, started):
        runs.enqueue_many([runs.NewRun(task=meet, args=["beside the reserve"], tenant_id=tenant)] * count)
        held = Run.objects.using(alias).filter(tenant_id=tenant, claim_token__isnull=False)
        until(lambda: held.count() == started, "the long runs start")
        return held

    with running(worker(concurrency=5)):
        here, there = start_long_runs("acme", "default", 2, 2), start_long_runs("e", EAST, 6, 2)
        enqueue("quiet", "e1", each=3)
        until(lambda: (completed("default"), completed(EAST)) == (3, 3), "the quiet runs complete")
        assert (here.count(), there.count()) == (2, 2)
        GATES["beside the reserve"].set()
        until(lambda: completed(EAST) == 9, "the runs that were held back complete")


@pytest.mark.slow
def test_a_grant_that_comes_after_its_threads_went_elsewhere_is_given_back():
    (late,) = enqueue("e")
    granted, answer = threading.Event(), threading.Event()

    def hang():
        granted.set()
        answer.wait(LONGEST_WAIT_SECONDS)

    with on_east(claim, "claim_due", hang), running(worker(concurrency=1)):
        assert granted.wait(LONGEST_WAIT_SECONDS)
        runs.enqueue(meet, args=["during the claim"], tenant_id="acme")
        GATES.wait("during the claim started")
        answer.set()
        until(lambda: runs.get(late).state == "ready", "the run is given back")
        assert runs.get(late).claim_attempts == 0
        GATES["during the claim"].set()
        until(lambda: completed(EAST), "it runs on the free thread")


@pytest.mark.slow
def test_outcomes_that_cannot_be_stored_take_no_thread_from_the_other_database(
    monkeypatch, lasting_reservations
):
    monkeypatch.setattr("tenantfair.worker.databases._AWAY_SECONDS", 0.2)
    enqueue("e1", "e2", each=2)
    away = threading.Event()
    settle = runs.settle

    def settle_elsewhere(outcomes, *, using):
        if using == EAST and not away.is_set():
            raise OperationalError("it is away")
        return settle(outcomes, using=using)

    monkeypatch.setattr(runs, "settle", settle_elsewhere)
    mine = worker(concurrency=2, max_tasks=14)
    with running(mine) as code:
        try:
            until(lambda: mine.tasks_left == 10, "the second database is at its back-pressure")
            enqueue("acme", each=10)
            # It would have to wait for ever for the other outcomes, so it gives them up.
            monkeypatch.setattr(Runtime, "is_healthy", property(lambda self: self.config.using != EAST))
            assert code.result(LONGEST_WAIT_SECONDS) == EXIT_UNDRAINED
        finally:
            away.set()
        assert (mine._wait_until_drained(LONGEST_WAIT_SECONDS), completed("default")) == (True, 10)
    assert mine._close(LONGEST_WAIT_SECONDS)


@pytest.mark.slow
def test_a_batch_that_cannot_reach_one_database_finishes_the_other_and_says_so(monkeypatch):
    monkeypatch.setattr(DatabaseState, "is_away", property(lambda self: self.config.using == EAST))
    enqueue("acme", "e")

    with (
        on_east(schema, "verify", raising(OperationalError())),
        pytest.raises(DatabasesUnavailable) as raised,
    ):
        run_until_idle()

    assert (raised.value.unavailable, raised.value.done) == ([EAST], ["default"])
    assert (completed("default"), completed(EAST)) == (1, 0)


@pytest.mark.slow
def test_a_database_that_does_not_fit_is_left_out_until_it_does(caplog):
    misfit = raising(SchemaMismatch(["a column is missing"], "Migrate."))

    def complaints():
        return [each.database for each in caplog.records if getattr(each, "event", None) == "domain_unfit"]

    enqueue("acme", "e")
    mine = worker()
    with running(mine) as code:
        until(lambda: completed(EAST), "both are served")
        with on_east(schema, "verify", misfit), on_east(claim, "next_claim_in", misfit):
            until(complaints, "the worker notices")
            enqueue("e", "acme")
            until(lambda: completed("default") == 2 and mine.is_healthy, "the other is served")
            with pytest.raises(SchemaMismatch):
                run_until_idle()
            assert completed(EAST) == 1
        until(lambda: completed(EAST) == 2, "it is served again")

    assert (code.result(), complaints()) == (EXIT_DRAINED, [EAST, EAST])


def test_a_worker_ends_when_no_database_fits(monkeypatch):
    def verify(alias):
        raise SchemaMismatch(["a column is missing"], "Migrate.")

    monkeypatch.setattr(schema, "verify", verify)

    with pytest.raises(SchemaMismatch):
        worker().run()
