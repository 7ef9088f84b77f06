"""A process that has just connected takes no lease that an outage has aged, yet dead workers' runs go on."""

import threading
from datetime import timedelta

import pytest
from django.db import OperationalError, connection
from django.db.models import F
from django.utils import timezone
from psycopg import errors

from tenantfair import leases
from tenantfair.db import Database
from tenantfair.models import Policy, Run, WorkerStatus
from tenantfair.runs.attempts.outages import spare_leases
from tenantfair.worker import Worker
from tenantfair.worker.connections.availability import DISPATCHER
from tenantfair.worker.services.reporter import Reporter
from tests.support.factories import claim, policy_in_force, run_in, worker_status
from tests.support.worker_parts import run_until_idle, running, until, worker_context

pytestmark = pytest.mark.django_db

DATABASE = Database("default")


@pytest.fixture(autouse=True)
def lease_of_a_minute():
    policy_in_force(lease_seconds=60)


def ago(seconds):
    return timezone.now() - timedelta(seconds=seconds)


def silent_for(seconds, *, has_reported=True):
    """Return the run of a worker whose last renewal and report were that long ago."""
    if has_reported:
        worker_status(worker_id="silent", seen_at=ago(seconds))
    return run_in("claimed", claimed_at=ago(seconds), claimed_by="silent")


def let_pass(seconds):
    passed = timedelta(seconds=seconds)
    Run.objects.update(claimed_at=F("claimed_at") - passed)
    WorkerStatus.objects.update(seen_at=F("seen_at") - passed)
    Policy.objects.update(leases_spared_up_to=F("leases_spared_up_to") - passed)


def is_taken_over():
    return bool(claim().leases)


@pytest.mark.parametrize("seconds", [50, 70, 100_000])
def test_a_lease_is_spared_once_however_often_workers_start(seconds):
    silent_for(seconds)

    assert spare_leases(DATABASE) == 30
    let_pass(20)
    assert (spare_leases(DATABASE), is_taken_over()) == (0, False)
    let_pass(11)
    assert (spare_leases(DATABASE, after_outage=True), is_taken_over()) == (0, True)


def test_a_lease_that_was_renewed_since_is_spared_in_the_next_outage():
    silent_for(70)
    spare_leases(DATABASE)
    Run.objects.update(claimed_at=timezone.now())
    let_pass(70)

    assert (spare_leases(DATABASE), is_taken_over()) == (30, False)


def test_a_young_lease_is_not_shortened():
    run = silent_for(10)

    assert spare_leases(DATABASE) == 0
    assert Run.objects.get().claimed_at == run.claimed_at


def test_a_holder_that_was_silent_while_another_worker_reported_is_dead():
    silent_for(100)
    worker_status(seen_at=ago(60))

    assert (spare_leases(DATABASE, after_outage=True), is_taken_over()) == (0, True)


@pytest.mark.parametrize("after_outage", [False, True])
def test_a_holder_without_a_report_is_spared_only_after_a_known_outage(after_outage):
    silent_for(100, has_reported=False)

    spare_leases(DATABASE, after_outage=after_outage)

    assert is_taken_over() != after_outage


def test_a_role_that_cannot_see_workers_spares_after_a_known_outage():
    silent_for(100)
    with connection.cursor() as cursor:
        cursor.execute(
            "CREATE ROLE tf_spares; GRANT SELECT, UPDATE ON tenantfair_run, tenantfair_policy TO tf_spares;"
            " SET LOCAL ROLE tf_spares"
        )

    assert [spare_leases(DATABASE), spare_leases(DATABASE, after_outage=True)] == [0, 30]


def test_a_reap_gives_silent_workers_time_first():
    policy_in_force(reaper_enabled=True, reaper_dry_run_only=False, lease_recovery="manual")
    silent_for(100)

    assert leases.reap("ann").retried == 0
    let_pass(31)
    assert leases.reap("ann").retried == 1


@pytest.mark.django_db(transaction=True)
class TestWorkers:
    def is_spared_by_a_new_worker(self, run):
        queued = run_in("queued")
        with running(Worker(listen=False, interval=0.05)):
            until(Run.objects.filter(pk=queued.pk, status="completed").exists, "other work goes on")
        return Run.objects.filter(claim_token=run.claim_token).exists()

    def test_a_worker_that_starts_just_after_an_outage_takes_nothing_over(self):
        assert self.is_spared_by_a_new_worker(silent_for(100))

    def test_a_worker_that_starts_during_an_outage_needs_no_reports(self, monkeypatch):
        has_failed = threading.Event()

        def probe(_):
            if not has_failed.is_set():
                has_failed.set()
                raise OperationalError("away")

        monkeypatch.setattr("tenantfair.worker.connections.own.WorkerConnections.probe", probe)

        assert self.is_spared_by_a_new_worker(silent_for(100, has_reported=False))

    def test_a_worker_that_saw_only_the_end_of_an_outage_takes_nothing_over(self):
        silent_for(100)
        context = worker_context()
        context.availability.failed(DISPATCHER, errors.CannotConnectNow())

        with context.connections.own():
            context.availability.verify([], 60)

        assert not is_taken_over()

    def test_the_first_report_after_an_outage_declares_nobody_dead(self):
        silent_for(100)
        reporter = Reporter(worker_context(), None)
        reporter._failing.add(reporter._write_row)

        reporter._write_row()
        spare_leases(DATABASE)

        assert not is_taken_over()

    @pytest.mark.slow
    def test_a_batch_waits_for_the_runs_of_a_dead_worker(self, settings):
        settings.TENANTFAIR = {**settings.TENANTFAIR, "LEASE_SECONDS": 3}
        silent_for(100)

        assert run_until_idle() == 0

        assert Run.objects.get().status == "completed"
