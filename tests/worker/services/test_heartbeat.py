"""The heartbeat renews the leases of running tasks, and notices those that are lost."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest
from django.db import OperationalError

from tenantfair import metrics, runs
from tenantfair.models import Run
from tenantfair.runs.attempts.leases import extend
from tenantfair.worker.leases import HeldLease
from tenantfair.worker.services.completer import Completer
from tenantfair.worker.services.heartbeat import Heartbeat
from tests.support.db.rows import sessions
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread
from tests.support.factories import LONG_AGO, claimed_lease, lease_of, policy_in_force, run_in
from tests.support.metrics import reset_metrics
from tests.support.worker_parts import hold, logging_that_raises, until, worker_context

pytestmark = pytest.mark.django_db(transaction=True)

FAR = datetime(2999, 1, 1, tzinfo=UTC)


@pytest.fixture(autouse=True)
def counting() -> Iterator[None]:
    policy_in_force()
    reset_metrics()
    yield
    reset_metrics()


def beat_now(heartbeat: Heartbeat) -> None:
    heartbeat._due_at = 0.0
    heartbeat._step_safely()


def claimed_at(run_id: object) -> datetime:
    moment = Run.objects.get(run_id=run_id).claimed_at
    assert moment is not None
    return moment


def test_every_lease_held_is_renewed_and_no_other() -> None:
    context = worker_context(threads=5)
    held = [hold(context, claimed_lease()) for _ in range(3)]
    somebody_elses = run_in("claimed")

    Heartbeat(context).renew()

    assert all(claimed_at(holding.lease.run_id) > LONG_AGO for holding in held)
    assert claimed_at(somebody_elses.run_id) == LONG_AGO


def test_a_lost_lease_is_marked_once_and_renewed_no_more(caplog: pytest.LogCaptureFixture) -> None:
    context = worker_context(threads=5)
    kept, lost = hold(context, claimed_lease()), hold(context, claimed_lease())
    Run.objects.filter(run_id=lost.lease.run_id).update(claim_token="11111111-1111-4111-8111-111111111111")
    heartbeat = Heartbeat(context)

    heartbeat.renew()
    heartbeat.renew()

    assert [holding.monitor.lost.is_set() for holding in (kept, lost)] == [False, True]
    assert [getattr(record, "event", None) for record in caplog.records] == ["fence_lost"]
    assert claimed_at(lost.lease.run_id) == LONG_AGO


def test_an_ended_task_is_not_called_lost_when_its_outcome_is_just_being_stored() -> None:
    context = worker_context(threads=1)
    holding = hold(context, claimed_lease())
    Run.objects.update(
        claim_token=None, claimed_at=None, tenant_admitted_at=None, status="completed", finished_at=FAR
    )
    holding.ended = True

    Heartbeat(context).renew()

    assert not holding.monitor.lost.is_set()


def test_a_task_that_ends_just_as_its_loss_is_noticed_is_counted_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    context = worker_context(threads=1)
    holding = hold(context, claimed_lease())
    Run.objects.update(claim_token="11111111-1111-4111-8111-111111111111")
    completer = Completer(context)
    heartbeat = Heartbeat(context)
    lose = context.leases.lose

    def lose_and_end(lost: HeldLease) -> bool:
        is_lost = lose(lost)
        completer.put(holding, runs.Completed(holding.lease, None), 0.0)
        return is_lost

    monkeypatch.setattr(context.leases, "lose", lose_and_end)
    heartbeat.renew()
    ended = in_django_thread(completer.run)
    assert context.leases.wait_until_empty(LONGEST_WAIT_SECONDS)
    completer.stop()
    ended.result(timeout=LONGEST_WAIT_SECONDS)

    assert (
        sum(n for (name, _), n in metrics.snapshot().items() if name == "tenantfair_fences_lost_total") == 1
    )


def test_a_run_that_was_lost_and_claimed_again_is_held_twice_and_judged_by_its_tokens() -> None:
    context = worker_context(threads=2)
    run = run_in("claimed")
    old = hold(context, lease_of(run))
    Run.objects.update(claim_token="11111111-1111-4111-8111-111111111111")
    new = hold(context, lease_of(Run.objects.get()))

    Heartbeat(context).renew()

    assert (old.monitor.lost.is_set(), new.monitor.lost.is_set()) == (True, False)


def test_two_claims_of_one_run_are_settled_each_by_its_own_fence() -> None:
    context = worker_context(threads=2)
    run = run_in("claimed")
    old = hold(context, lease_of(run))
    Run.objects.update(claim_token="11111111-1111-4111-8111-111111111111")
    new = hold(context, lease_of(Run.objects.get()))
    completer = Completer(context)
    for holding, result in ((old, "old"), (new, "new")):
        completer.put(holding, runs.Completed(holding.lease, result), 0.0)

    ended = in_django_thread(completer.run)
    assert context.leases.wait_until_empty(10)
    completer.stop()
    ended.result(timeout=10)

    assert runs.get(run.run_id).result == "new"
    assert metrics.snapshot()["tenantfair_fences_lost_total", (("operation", "finish"),)] == 1


def test_a_failed_heartbeat_is_repeated_on_a_new_connection() -> None:
    context = worker_context(threads=1)
    holding = hold(context, claimed_lease())
    heartbeat = Heartbeat(context)
    with heartbeat.context.connections.own() as own, sessions() as another:
        own.ensure_connection()
        another().execute("SELECT pg_terminate_backend(%s)", [own.connection.info.backend_pid])
        beat_now(heartbeat)
        assert claimed_at(holding.lease.run_id) == LONG_AGO
        beat_now(heartbeat)
        assert claimed_at(holding.lease.run_id) > LONG_AGO

    assert metrics.snapshot()["tenantfair_worker_events_total", (("event", "heartbeat_error"),)] == 1


def test_a_lease_that_somebody_locked_is_renewed_soon_after_it_is_free_and_delays_no_other() -> None:
    """Between two beats, of which the next is a quarter of an hour away."""
    policy_in_force(lease_seconds=3600)
    context = worker_context(threads=2, heartbeat_seconds=3600)
    locked, free = (hold(context, claimed_lease()) for _ in range(2))
    heartbeat = Heartbeat(context)
    with sessions() as another:
        other = another()
        other.execute("BEGIN")
        other.execute(
            "UPDATE tenantfair_run SET pending_signals = '[1]' WHERE run_id = %s", [locked.lease.run_id]
        )
        heartbeat.renew()
        assert (claimed_at(locked.lease.run_id) == LONG_AGO, claimed_at(free.lease.run_id) > LONG_AGO) == (
            True,
            True,
        )
        ended = in_django_thread(heartbeat.run)
        other.execute("COMMIT")
        until(lambda: claimed_at(locked.lease.run_id) > LONG_AGO, "the lease is renewed")
        heartbeat.stop()
        ended.result(timeout=LONGEST_WAIT_SECONDS)

    assert not locked.monitor.lost.is_set()


def test_what_was_skipped_and_is_held_no_more_is_not_tried_again() -> None:
    context = worker_context(threads=2)
    gone, kept = (hold(context, claimed_lease()) for _ in range(2))
    heartbeat = Heartbeat(context)
    with sessions() as another:
        other = another()
        other.execute("BEGIN")
        other.execute("SELECT 1 FROM tenantfair_run FOR UPDATE")
        heartbeat.renew()
        assert heartbeat._skipped == [gone, kept]
        context.leases.drop(gone)
        heartbeat.renew_skipped()
        assert heartbeat._skipped == [kept]
        other.execute("ROLLBACK")

    heartbeat.renew_skipped()
    assert heartbeat._skipped == []
    assert claimed_at(gone.lease.run_id) == LONG_AGO


def test_a_heartbeat_goes_on_after_any_error_and_whatever_logging_does(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """As when credentials are fetched from a service that fails in a way of its own."""
    context = worker_context(heartbeat_seconds=0.01)
    holding = hold(context, claimed_lease())
    errors = iter([RuntimeError("no token"), OperationalError("no session")])

    def fail_first(leases: Any, **options: Any) -> dict[Any, bool]:
        if (error := next(errors, None)) is not None:
            raise error
        return extend(leases, **options)

    monkeypatch.setattr("tenantfair.worker.services.heartbeat.extend", fail_first)
    heartbeat = Heartbeat(context)
    with logging_that_raises("tenantfair.worker"):
        ended = in_django_thread(heartbeat.run)
        until(lambda: claimed_at(holding.lease.run_id) > LONG_AGO or ended.done(), "the lease is renewed")
        heartbeat.stop()
        ended.result(timeout=LONGEST_WAIT_SECONDS)

    assert claimed_at(holding.lease.run_id) > LONG_AGO


def test_a_heartbeat_is_stamped_by_answers_alone() -> None:
    heartbeat = Heartbeat(worker_context())
    with heartbeat.context.connections.own() as own, sessions() as another:
        own.ensure_connection()
        another().execute("SELECT pg_terminate_backend(%s)", [own.connection.info.backend_pid])
        heartbeat.answered_at = 0.0
        beat_now(heartbeat)
        assert heartbeat.answered_at == 0.0
        beat_now(heartbeat)

    assert heartbeat.answered_at > 0.0
