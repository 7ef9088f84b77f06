"""`revoke()` cancels a task's run, and Celery's result backend learns of it."""

from contextlib import closing
from datetime import timedelta

import pytest
from celery import chain, chord, signals, states, uuid
from celery.backends.cache import CacheBackend
from django.db import connection, connections, transaction

from tenantfair import claim, policy, runs
from tenantfair.contrib.celery.backend import Backend
from tenantfair.execution import execute
from tenantfair.models import Run
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tests.contrib.celery.project import again, app, calls, errback, note
from tests.support.db.threads import in_django_thread, until_someone_waits_for
from tests.support.tasks import add

pytestmark = pytest.mark.django_db

LATER = timedelta(hours=1)


@pytest.fixture(autouse=True, params=["ours", "another"])
def backend(request, monkeypatch):
    """Our result backend, or one that knows nothing of runs."""
    backend = Backend(app) if request.param == "ours" else CacheBackend(app=app, backend="memory")
    monkeypatch.setattr(type(app), "backend", backend)
    return backend


@pytest.fixture
def announced():
    found = []

    def receiver(sender, request, terminated, **_):
        found.append((sender.name, list(request.args), terminated))

    signals.task_revoked.connect(receiver)
    yield found
    signals.task_revoked.disconnect(receiver)


def lease():
    policy.synchronize()
    return claim.claim_due(1, allow_in_transaction=True).leases[0]


def test_queued_tasks_never_run_and_are_announced_once(announced):
    results = [note.delay(1), note.apply_async([2], countdown=60), note.apply_async([3], task_id="no uuid")]
    note.delay("kept")

    for terminate in (False, True):
        app.control.revoke([result.id for result in results], terminate=terminate)
    drain(now=LATER)

    assert calls == [(None, ("kept",), {})]
    assert [result.state for result in results] == [states.REVOKED] * 3
    assert announced == [("shop.note", [number], False) for number in (1, 2, 3)]


def test_a_running_task_ends_unless_it_is_terminated(announced):
    result, held = note.delay(1), lease()

    result.revoke()
    runs.finish([execute(held)])

    assert (result.state, runs.get(result.id).state, announced) == (states.SUCCESS, "completed", [])


def test_terminate_takes_the_lease_of_a_running_task(announced):
    result, held = note.delay(1), lease()

    result.revoke()
    assert runs.heartbeat([held])
    result.revoke(terminate=True)

    assert not runs.heartbeat([held])
    assert (result.state, announced) == (states.REVOKED, [("shop.note", [1], True)])


def test_a_task_that_is_revoked_while_it_runs_is_not_retried(announced):
    result, held = again.delay("a"), lease()

    result.revoke()
    runs.finish([execute(held)])
    drain(now=LATER)

    assert calls == [("a", 0)]
    assert (result.state, runs.get(result.id).state) == (states.REVOKED, "cancelled")
    assert announced == [("shop.again", ["a!"], False)]


def test_a_finished_task_keeps_its_state(backend):
    result = note.delay(1)
    drain()
    if not isinstance(backend, Backend):  # another backend still has the state when the run is pruned
        Run.objects.all().delete()

    result.revoke(terminate=True)

    assert backend.get_state(result.id) == states.SUCCESS
    assert not Run.objects.filter(status="cancelled").exists()


def test_a_later_step_of_a_chain_is_revoked_before_it_is_sent(announced):
    result = chain(note.si("first"), note.si("second")).delay()

    result.revoke()
    result.revoke()
    assert result.state == states.REVOKED
    drain()

    assert calls == [(None, ("first",), {})]
    assert announced == [("shop.note", ["second"], False)]


@pytest.mark.parametrize("is_sent", [True, False])
def test_a_revoked_member_fails_its_chord(is_sent):
    member = uuid()
    if not is_sent:
        app.control.revoke(member)
    members = [note.si("other"), note.si("revoked").set(task_id=member)]
    result = chord(members)(note.si("body").on_error(errback.s()))

    app.control.revoke(member)
    drain()

    assert calls == [(None, ("other",), {}), "errback ChordError"]
    assert result.state == states.FAILURE


def test_a_rollback_takes_the_revoke_back():
    result = note.delay(1)

    with transaction.atomic():
        result.revoke()
        transaction.set_rollback(True)

    assert len(drain()) == len(calls) == 1


def test_nothing_is_cancelled_if_the_result_backend_fails(backend, monkeypatch):
    result = note.delay(1)
    monkeypatch.setattr(backend, "store_result", lambda *args, **kwargs: 1 / 0)

    with pytest.raises(ZeroDivisionError):
        result.revoke()

    assert (runs.get(result.id).state, runs.get(result.id).pending_signals) == ("queued", [])


def test_a_run_that_is_not_celerys_is_left_alone():
    run_id = runs.enqueue(add, args=[1], tenant_id="acme")

    app.control.revoke(str(run_id), terminate=True)

    assert (runs.get(run_id).state, runs.get(run_id).pending_signals) == ("queued", [])


def test_a_task_is_revoked_on_any_database_before_or_after_it_is_sent(east, settings, celery_project):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "CELERY": celery_project}
    early = uuid()

    app.control.revoke(early)
    with tenant("eve"):
        note.apply_async(task_id=early)
        note.delay().revoke()

    assert Run.objects.using(east).filter(status="cancelled").count() == 2
    assert not Run.objects.using(east).filter(finished_at=None).exists()


@pytest.mark.django_db(transaction=True)
def test_a_revoke_waits_for_the_transaction_that_has_sent_the_task():
    task_id = uuid()
    with closing(connections.create_connection("default")) as observer, transaction.atomic():
        note.apply_async(task_id=task_id)
        revoking = in_django_thread(lambda: app.control.revoke(task_id))
        observer.connect()
        until_someone_waits_for(connection.connection, observer.connection)
    revoking.result()

    run = runs.get(task_id)
    assert (run.task_path, run.state) == ("celery:shop.note", "cancelled")


@pytest.mark.parametrize("first", ["waiting", "finished", "pruned"])
def test_every_unfinished_call_with_the_id_is_revoked(first, announced):
    note.apply_async([0], task_id="booking-7", countdown=None if first == "finished" else 600)
    for number in (1, 2):
        note.apply_async([number], task_id="booking-7", countdown=600)
    for _ in range(2):
        note.apply_async(["other"], task_id="booking-8", countdown=600)
    drain()
    if first == "pruned":
        Run.objects.filter(pk=Run.objects.earliest("pk").pk).delete()
    calls.clear()

    app.control.revoke("booking-7")

    drain(now=LATER)
    assert [args for _, args, _ in calls] == [("other",)] * 2
    assert sorted(args[0] for _, args, _ in announced) == ([0, 1, 2] if first == "waiting" else [1, 2])


def test_a_running_call_that_shares_its_id_is_not_retried():
    note.apply_async(task_id="shared", countdown=600)
    again.apply_async(["a"], task_id="shared")
    running = lease()
    app.control.revoke("shared")
    runs.finish([execute(running)])

    drain(now=LATER)

    tasks = Run.objects.filter(task_path__startswith="celery:shop.")
    assert (calls, [run.status for run in tasks]) == ([("a", 0)], ["cancelled"] * 2)
