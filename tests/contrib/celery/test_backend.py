"""`AsyncResult` says what Celery has stored, or else what has become of the run."""

import asyncio
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from uuid import uuid4

import pytest
from celery import chain, chord, group
from celery.exceptions import TaskRevokedError, TimeLimitExceeded, WorkerLostError
from django.db.models.functions import Now
from kombu.exceptions import ContentDisallowed, DecodeError, EncodeError

from tenantfair import claim, policy, runs
from tenantfair.contrib.celery.exceptions import ResultLost
from tenantfair.models import Run
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.contrib.celery import stored
from tests.contrib.celery.stored import app, broken, calls, echo, fragile, stored_project  # noqa: F401
from tests.support.db.many_databases import down
from tests.support.worker_parts import running

pytestmark = pytest.mark.django_db

LATER = timedelta(hours=1)


def fresh(result):
    """The result as another process reads it."""
    app.backend._cache.clear()
    return app.AsyncResult(result.id)


def test_a_result_keeps_the_types_of_the_serializer():
    value = [Decimal("1.5"), uuid4(), datetime(2030, 1, 1, tzinfo=UTC), "\0"]
    result = echo.apply_async([value], task_id="not a uuid")
    assert (result.state, result.ready(), result.result) == ("PENDING", False, None)
    drain()
    assert (result.state, result.get(), result.date_done is not None) == ("SUCCESS", value, True)


def test_a_failure_has_its_error_and_traceback_until_an_operator_retries_it():
    broken.add("a")
    result = fragile.delay("a")
    drain()
    with pytest.raises(ValueError, match="a"):
        result.get()
    assert "in fragile" in result.traceback

    broken.clear()
    runs.retry(result.id)
    assert fresh(result).state == "PENDING"
    drain()
    assert fresh(result).get() == "a"


def test_a_retry_shows_its_error():
    result = stored.second_time.delay(7)
    drain()
    assert (result.state, repr(result.result)) == ("RETRY", "KeyError(7)")
    drain(now=LATER)
    assert result.get() == 7


def test_an_extended_result_names_the_call_and_its_children():
    stored.configure(result_extended=True)
    result = stored.send.delay(2)
    drain()
    assert (result.name, result.args, result.queue, result.retries) == ("send", [2], "celery", 0)
    assert [child.get() for child in result.children] == [0, 1]


@pytest.mark.slow
def test_what_is_too_large_is_left_out_unless_it_is_the_value(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "MAX_PAYLOAD_BYTES": 4000}
    parent, value, error = stored.send.delay(100), stored.text.delay(4000), stored.text.delay(40_000, True)
    drain()
    assert (parent.state, parent.children) == ("SUCCESS", None)
    with pytest.raises(EncodeError, match="4000"):
        value.get()
    with pytest.raises(Exception, match=r"ValueError\('xxx"):
        error.get()


def test_a_pickled_result_is_loaded_only_where_pickle_is_accepted():
    stored.configure(result_serializer="pickle", result_accept_content=["pickle"])
    result = echo.delay((1, 2))
    drain()
    assert result.get() == [1, 2]
    stored.configure(result_accept_content=["json"])
    with pytest.raises(ContentDisallowed):
        fresh(result).get()
    stored.configure(result_serializer="json")
    with pytest.raises(DecodeError):
        fresh(result).get()


def test_an_ignored_or_forgotten_result_is_not_stored_and_cannot_be_awaited():
    broken.add("a")
    results = [stored.silent.delay("secret"), echo.delay("secret"), fragile.delay("a")]
    drain()
    for result in results[1:]:
        result.forget()
    assert "secret" not in str(list(Run.objects.values_list("result")))
    for result in map(fresh, results):
        assert result.state == "PENDING"
        with pytest.raises(ResultLost, match=result.id):
            result.get()


def test_a_task_that_raises_ignore_keeps_its_state_and_can_be_ended_from_outside():
    kept, left = stored.leave.delay("REVIEW"), stored.leave.delay()
    drain()
    assert (kept.state, kept.info, left.state) == ("REVIEW", {"left": True}, "PENDING")
    app.backend.mark_as_done(left.id, 5)
    assert left.get() == 5


def poison(run_id):
    Run.objects.filter(run_id=run_id).update(poisoned_at=Now(), poison_reason="attempts", wake_at=None)


def kill_at_limit(run_id):
    policy.synchronize()
    lease = claim.claim_due(1, allow_in_transaction=True).leases[0]
    runs.finish(
        [runs.Failed(lease, {"exception_class_path": "tenantfair.exceptions.TaskTimeout", "traceback": ""})]
    )


@pytest.mark.parametrize(
    ("end", "state", "error"),
    [
        (runs.cancel, "REVOKED", TaskRevokedError),
        (poison, "FAILURE", WorkerLostError),
        (kill_at_limit, "FAILURE", TimeLimitExceeded),
    ],
)
def test_a_run_that_ends_unknown_to_celery_ends_the_wait_for_it_and_for_its_chain(end, state, error):
    last = chain(echo.s(1), echo.s(), group(echo.s(), echo.s()))()
    first = last.parent.parent
    end(first.id)
    assert first.state == state
    assert isinstance(last.parent.get(propagate=False), error)
    for result in (first, last):
        with pytest.raises(error):
            result.get()


@pytest.mark.slow
def test_an_expired_task_revokes_the_rest_of_its_chain():
    last = chain(echo.s(1).set(expires=-1), echo.s())()
    drain()
    assert [fresh(each).state for each in (last.parent, last)] == ["REVOKED", "REVOKED"]


def test_a_failure_reaches_steps_that_are_never_sent_and_a_retry_still_sends_them():
    broken.add("a")
    last = chain(fragile.s("a"), echo.s(), group(echo.s(), echo.s()))()
    drain()
    assert [repr(fresh(each).result) for each in (last.parent, *last)] == ["ValueError('a')"] * 3
    assert set(Run.objects.values_list("tenant_id", flat=True)) == {"acme"}

    broken.clear()
    runs.retry(last.parent.parent.id)
    drain()
    assert [fresh(each).get() for each in last] == ["a", "a"]


def test_a_group_can_be_saved_restored_and_deleted():
    result = group(echo.s(1), echo.s(2))()
    result.save()
    drain()
    assert app.GroupResult.restore(result.id, app=app).get() == [1, 2]
    result.delete()
    assert app.GroupResult.restore(result.id, app=app) is None


def test_a_repeated_attempt_sends_its_callback_and_its_next_step_once(monkeypatch):
    monkeypatch.setattr(echo, "acks_late", True)
    first = echo.s(1)
    first.link(echo.si("callback"))
    chain(first, echo.si("next"))()
    runs.interrupt(stored.attempt().lease.run_id)
    drain()
    assert sorted(str(value) for _, value in calls) == ["1", "1", "callback", "next"]


@pytest.mark.parametrize(("how", "value"), [("chain", "b"), ("group", ["a", "b"])])
def test_a_replaced_task_has_the_result_of_its_replacement(how, value):
    result = stored.become.delay(how, "a", "b")
    drain()
    assert result.get() == value


@pytest.mark.parametrize("how", ["chain", "group"])
def test_a_replaced_task_ends_with_the_failure_of_an_earlier_step(how):
    broken.add("a")
    result = stored.become.delay(how, "a", "b")
    drain()
    assert (result.state, "ValueError('a')" in repr(result.result)) == ("FAILURE", True)
    assert not Run.objects.filter(finished_at=None).exists()


@pytest.mark.parametrize(("end", "state"), [(runs.cancel, "REVOKED"), (poison, "FAILURE")])
def test_a_replaced_task_ends_with_a_step_that_ends_unknown_to_celery(end, state):
    result = stored.become.delay("chain", "a", "b", "c")
    for _ in range(2):
        runs.finish([stored.attempt()])
    end(Run.objects.latest("pk").run_id)
    assert result.state == state


@pytest.mark.parametrize("signature", [chain(echo.s(1), echo.s()), chord([echo.s(1)], echo.s())])
def test_a_revoke_reaches_what_follows(signature):
    last = signature.clone().delay()
    last.parent.revoke()
    drain()
    assert (fresh(last).ready(), calls) == (True, [])


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_others_see_a_state_that_is_set_inside_a_transaction():
    gate, seen = str(uuid4()), []
    result = stored.report.delay(gate)

    def go_on(message):
        seen.append((message["status"], message["result"]))
        stored.gates[f"{gate} started" if message["status"] == "STARTED" else gate].set()

    with running(Worker(concurrency=1, interval=0.05)):
        assert result.get(on_message=go_on) == "reported"
    assert (seen[0][0], seen[1:]) == ("STARTED", [("PROGRESS", {"done": 3}), ("SUCCESS", "reported")])


@pytest.mark.django_db(transaction=True)
def test_a_coroutine_can_read_a_result():
    result = echo.delay(1)
    drain()

    async def view():
        return fresh(result).state, fresh(result).get()

    assert asyncio.run(view()) == ("SUCCESS", 1)


def test_a_result_is_found_on_any_database_while_another_is_down(east, settings, celery_project):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "CELERY": celery_project}
    with tenant("east"):
        result = echo.delay(1)
    drain()
    with down("default"):
        assert result.get() == 1


@app.task(bind=True)
def report(self, state, value):
    self.update_state(state=state, meta={"rows": [3]})
    return value


@pytest.mark.parametrize(
    ("state", "value", "result"),
    [("SUCCESS", None, {"rows": [3]}), ("SUCCESS", 0, 0), ("PROGRESS", None, None)],
)
def test_a_task_that_returns_nothing_keeps_the_success_that_it_has_stored(state, value, result):
    sent = report.delay(state, value)

    drain()

    assert (fresh(sent).state, fresh(sent).get()) == ("SUCCESS", result)
