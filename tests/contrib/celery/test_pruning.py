"""Pruning keeps what an open or retryable canvas will read, and deletes it afterwards."""

from contextvars import Context
from datetime import timedelta

import pytest
from celery import chain, chord, group
from celery.exceptions import ChordError

from tenantfair import runs
from tenantfair.models import Batch, Run
from tenantfair.runs.upkeep.pruning import Rounds
from tenantfair.testing import drain
from tests.contrib.celery import stored
from tests.contrib.celery.stored import broken, echo, fragile, stored_project, total  # noqa: F401
from tests.contrib.celery.test_backend import fresh, poison
from tests.contrib.celery.test_chords import LATER

pytestmark = pytest.mark.django_db(transaction=True)

MEMBERS = {
    "task": (lambda: echo.s(2), [2]),
    "chain": (lambda: chain(echo.s(2), echo.s()), [2]),
    "chain to a group": (lambda: chain(echo.s(2), group(echo.s(), echo.s())), [[2, 2]]),
    "chord": (lambda: chord([echo.s(1), echo.s(2)], total.s()), [3]),
    "replaced": (lambda: stored.become.s("group", "a", "b"), [["a", "b"]]),
    "added": (lambda: stored.recruit.s(9), [0, 9]),
}


def prune():
    runs.prune(older_than=timedelta(0), tenant_id=runs.ALL_TENANTS)


def prune_only(status):
    list(Rounds(status, 200, using="default").steps(timedelta(0)))


def slow(value):
    """Return a member that goes on after the chord's batch has ended."""
    return chain(echo.s(value), stored.second_time.s())


def assert_all_can_go():
    prune()
    assert (Run.objects.count(), Batch.objects.count()) == (0, 0)


@pytest.mark.parametrize("kind", MEMBERS)
def test_an_open_chord_keeps_every_kind_of_member(kind):
    member, values = MEMBERS[kind]
    result = chord([slow(1), member()], echo.s())()
    drain()
    prune()
    drain(now=LATER)
    assert fresh(result).get(timeout=0) == [1, *values]
    assert_all_can_go()


@pytest.mark.parametrize("kind", MEMBERS)
def test_a_failed_chord_keeps_its_results_for_a_retry(kind):
    member, values = MEMBERS[kind]
    broken.add("x")
    result = chord([fragile.s("x"), member()], echo.s())()
    drain(now=LATER)
    prune_only("completed")
    broken.clear()
    runs.retry(result.parent[0].id)
    drain()
    assert fresh(result).get(timeout=0) == ["x", *values]


def test_a_poisoned_member_keeps_the_failed_join_until_it_is_told():
    result = chord([echo.s(1), chain(echo.s(2), echo.s())], total.s())()
    poison(result.parent[0].id)
    drain(now=LATER)
    prune()
    runs.retry(result.parent[0].id)
    runs.finish([stored.attempt()])
    prune()
    drain()
    assert fresh(result).get(timeout=0) == 3


def test_an_old_failed_chord_goes_whole():
    broken.add("x")
    chord([echo.s(1), chord([echo.s(2), chain(echo.s("x"), fragile.s())], echo.s())], echo.s())()
    drain(now=LATER)
    assert_all_can_go()


def test_a_cancelled_step_stays_until_its_chord_has_seen_it():
    result = chord([slow(1), chain(echo.s(2), echo.s().set(countdown=600), echo.s())], total.s())()
    drain()
    runs.cancel(result.parent[1].parent.id)
    prune_only("cancelled")
    drain(now=LATER)
    with pytest.raises(ChordError, match="Revoked"):
        fresh(result).get(timeout=0)


def test_a_cancelled_step_stays_until_the_task_that_it_replaces_has_seen_it():
    result = stored.become.delay("chain", "a", "b")
    runs.finish([stored.attempt()])
    runs.cancel(Run.objects.latest("pk").run_id)
    prune()
    drain(now=LATER)
    assert runs.get(result.id).state == "cancelled"
    assert_all_can_go()


def test_a_chain_and_a_group_need_no_completed_run_for_a_retry():
    broken.add("x")
    result = chain(echo.s("x"), fragile.s(), echo.s())()
    group(echo.s(1), echo.s(2))()
    drain()
    prune_only("completed")
    broken.clear()
    runs.retry(Run.objects.get().run_id)
    drain()
    assert fresh(result).get(timeout=0) == "x"


def test_a_chord_keeps_a_member_on_another_database(east, settings, celery_project):
    options = celery_project | {"TENANT": "tests.contrib.celery.test_chords.tenant_of"}
    settings.TENANTFAIR = {**settings.TENANTFAIR, "CELERY": options}
    result = Context().run(chord([slow("acme"), echo.s("east")], echo.s()))
    drain()
    prune()
    assert Run.objects.using(east).count() == 1
    drain(now=LATER)
    assert result.get(timeout=0) == ["acme", "east"]
