"""The newest settings that a live worker has are the domain's, in whichever order workers start and stop."""

from contextlib import ExitStack
from datetime import timedelta

import pytest
from django.db import OperationalError, connection
from django.utils import timezone

from tenantfair import policy
from tenantfair.conf import get_settings
from tenantfair.exceptions import InactiveEngine
from tenantfair.models import Policy, WorkerStatus
from tenantfair.policy.boot import settings_digest
from tenantfair.worker import Worker, settings_sync
from tenantfair.worker.services import reporter
from tests.support.factories import worker_status
from tests.support.worker_parts import run_until_idle, running, until, worker_context

pytestmark = pytest.mark.django_db

OLD = {"DEFAULT_MAX_ACTIVE_RUNS": 50}
NEW = {"DEFAULT_MAX_ACTIVE_RUNS": 2}


@pytest.fixture
def start(settings):
    """Return a function that starts a worker's `Limits`. With `stays`, the worker reports from then on."""

    def start(values, *, stays=False, may_go_back=True):
        settings.TENANTFAIR = values
        started = worker_context().state.limits
        started.write(may_go_back=may_go_back)
        if stays:
            worker_status(settings_digest=settings_digest(get_settings()))
        return started

    return start


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(settings_sync, "_PATIENCE_SECONDS", 0)


def cap():
    return policy.get_default().cap


@pytest.mark.parametrize(
    "change",
    [
        NEW,
        {"DEFAULT_RATE": "5/s"},
        {"DEFAULT_RATE": "9/s", "DEFAULT_BURST": 3},
        {"SHARE": "starts"},
        {"QUEUE_CAPS": {"default": 1}},
        {"QUEUE_RATES": {"default": "1/s"}},
        {"QUEUE_TURNS": ["default"]},
        {"LEASE_SECONDS": 120},
        {"LEASE_RECOVERY": "manual"},
        {"MAX_ATTEMPTS": 9},
    ],
    ids=lambda change: list(change)[-1],
)
def test_an_old_process_that_starts_again_leaves_newer_limits_alone(start, change, caplog):
    old = OLD | {"DEFAULT_RATE": "9/s"}
    start(old, stays=True)
    start(old | change, stays=True)
    newer = policy.get_default()
    assert newer.version == 2

    start(old).watch()

    assert policy.get_default() == newer
    assert [record.event for record in caplog.records] == ["settings_superseded"]


def test_a_cap_set_at_run_time_survives_the_restarts_of_both_versions(start):
    start(OLD, stays=True)
    start(NEW, stays=True)
    policy.put_default(7)

    for values in (OLD, NEW, OLD):
        start(values).watch()

    assert cap() == 7


@pytest.mark.parametrize("killed", [False, True])
def test_a_rollback_holds_at_once_when_the_newer_workers_have_gone(start, killed):
    start(OLD)
    start(NEW, stays=killed)
    WorkerStatus.objects.update(seen_at=timezone.now() - timedelta(minutes=1))

    start(OLD)

    assert cap() == 50


def test_a_running_worker_waits_for_a_newer_one_that_may_only_be_restarting(start, request):
    old = start(OLD)
    start(NEW)

    old.watch()
    assert cap() == 2

    request.getfixturevalue("impatient")
    old.watch()
    assert cap() == 50


def test_a_running_worker_undoes_what_an_old_one_wrote_while_it_was_not_seen(start):
    start(OLD)
    new = start(NEW)
    start(OLD, stays=True)
    assert cap() == 50

    new.watch()

    assert cap() == 2


def test_of_the_remaining_workers_the_newest_writes(start, impatient):
    oldest, middle = start(OLD), start({"DEFAULT_MAX_ACTIVE_RUNS": 10}, stays=True)
    start(NEW)

    oldest.watch()
    assert cap() == 2
    middle.watch()
    assert cap() == 10


def test_running_workers_leave_alone_what_was_written_on_purpose(start, settings, impatient):
    worker = start(OLD, stays=True)
    Policy.objects.update(max_attempts=9)
    worker.watch()
    assert policy.get_default().max_attempts == 9

    settings.TENANTFAIR = NEW
    policy.synchronize()
    worker.watch()

    assert cap() == 2


def test_a_role_that_cannot_see_workers_writes_at_its_start_only(start, impatient):
    old = start(OLD)
    start(NEW, stays=True)
    with connection.cursor() as cursor:
        cursor.execute(
            "CREATE ROLE tf_blind; GRANT ALL ON ALL TABLES IN SCHEMA public TO tf_blind;"
            " REVOKE ALL ON tenantfair_workerstatus FROM tf_blind; SET LOCAL ROLE tf_blind"
        )

    old.watch()
    assert cap() == 2
    start(OLD)
    assert cap() == 50


def test_a_legacy_worker_is_refused_and_does_not_wait_for_its_turn(start):
    legacy = {"TENANT_MODE": "none", "ENGINE": "fifo"}
    start(legacy)
    start(NEW, stays=True)

    with pytest.raises(InactiveEngine):
        start(legacy)


@pytest.mark.django_db(transaction=True)
def test_a_start_during_an_outage_does_not_take_silent_workers_for_gone(start, settings, monkeypatch):
    start(OLD)
    start(NEW)
    settings.TENANTFAIR = OLD
    errors = [OperationalError("away")]

    def probe(self):
        if errors:
            raise errors.pop()

    monkeypatch.setattr("tenantfair.worker.connections.own.WorkerConnections.probe", probe)

    assert (run_until_idle(), cap()) == (0, 2)


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_a_rolling_deployment_and_its_rollback(settings, monkeypatch, impatient):
    monkeypatch.setattr(reporter, "_BEAT_SECONDS", 0.05)

    def run(stack, name, values):
        settings.TENANTFAIR = values
        stack.enter_context(running(Worker(worker_id=name, listen=False, interval=0.05)))
        until(WorkerStatus.objects.filter(worker_id=name).exists, "the worker has started")

    with ExitStack() as old:
        with ExitStack() as new:
            settings.TENANTFAIR = OLD
            assert run_until_idle() == 0
            run(new, "new", NEW)
            run(old, "recycled", OLD)
            assert cap() == 2

        until(lambda: cap() == 50, "the remaining worker's settings hold")
