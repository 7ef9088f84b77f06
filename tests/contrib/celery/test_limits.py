"""The quota and the payload limit refuse new work, and spare what follows from accepted work."""

from datetime import timedelta

import pytest
from celery import chain, chord, group
from celery.exceptions import ChordError

from tenantfair import policy, runs
from tenantfair.contrib.celery import chords
from tenantfair.exceptions import BacklogFull, InvalidPayload
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.contrib.celery import stored
from tests.contrib.celery.stored import any_backend, broken, calls, echo, fragile, stored_project, text, total  # noqa: F401

pytestmark = pytest.mark.django_db(transaction=True)

LATER = timedelta(minutes=2)


def fill_quota():
    policy.synchronize()
    policy.configure("acme", max_backlog=1)


def test_a_canvas_goes_on_at_the_quota(any_backend):  # noqa: F811
    first = echo.si(1)
    first.link(chord([echo.si(10), echo.si(20)], total.s()))
    result = chain(first, echo.s(), group(echo.s(), chain(echo.s(), echo.s())), total.s(), echo.s())()
    fill_quota()
    drain(now=LATER)
    assert (result.get(timeout=1), calls.count("total")) == (2, 2)


def test_error_callbacks_are_sent_at_the_quota():
    broken.add("a")
    fragile.apply_async(["a"], link_error=echo.si("task"))
    chord([fragile.s("a")], total.s().on_error(echo.si("chord")))()
    fill_quota()
    drain()
    assert sorted(calls) == [("acme", "chord"), ("acme", "task")]


def test_what_a_task_sends_itself_counts_against_the_quota():
    result = stored.send.apply_async([1], link=echo.s())
    fill_quota()
    drain()
    assert runs.get(result.id).errors[0]["exception_class_path"].endswith(BacklogFull.__name__)


@pytest.mark.parametrize("shape", [group, lambda members: chord(members, total.s())], ids=["group", "chord"])
def test_a_group_is_refused_as_a_whole(shape, any_backend):  # noqa: F811
    policy.synchronize()
    policy.configure("acme", max_backlog=4)
    with pytest.raises(BacklogFull):
        shape([chord([echo.s(1)], total.s()), *(echo.s(1) for _ in range(4))]).delay()
    assert not Run.objects.exists()


@pytest.mark.parametrize(("how", "expected"), [("group", ["a", "b"]), ("chain", "b")])
def test_a_task_replaces_itself_at_the_quota(how, expected, any_backend):  # noqa: F811
    result = stored.become.delay(how, "a", "b")
    fill_quota()
    drain(now=LATER)
    assert result.get(timeout=1) == expected


def test_a_replacement_beyond_the_quotas_margin_is_refused_whole(any_backend, monkeypatch):  # noqa: F811
    monkeypatch.setattr("tenantfair.runs.enqueuing.backlog._SMALLEST_MARGIN", 5)
    result = stored.become.delay("group", *"abcdef")
    fill_quota()
    drain(now=LATER)
    assert (result.state, Run.objects.count()) == ("FAILURE", 1)
    assert "BacklogFull" in runs.get(result.id).errors[0]["exception_class_path"]


@pytest.fixture
def small(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "MAX_PAYLOAD_BYTES": 4000}


def test_a_chain_makes_no_room_for_a_tasks_own_arguments(small):
    with pytest.raises(InvalidPayload, match="4000"):
        chain(echo.s("x" * 5000), echo.s())()
    chain(echo.si("x" * 2000) for _ in range(5))()
    assert [type(outcome) for outcome in drain()] == [runs.Completed] * 5


def test_a_retry_makes_no_room_for_them(small):
    result = stored.grow.delay("", 5000)
    drain(now=LATER)
    assert "MessageTooLarge" in runs.get(result.id).errors[0]["traceback"]


@pytest.mark.slow
def test_a_large_chord_is_joined_and_its_body_may_retry(small, any_backend):  # noqa: F811
    result = chord([text.si(100) for _ in range(90)], stored.grow.s(0))()
    drain(now=LATER)
    assert result.get(timeout=1) == 90


def test_a_join_stops_collecting_results_that_cannot_be_sent(monkeypatch):
    monkeypatch.setattr(chords, "MOST_PAYLOAD_BYTES", 2500, raising=False)
    fitting, too_large = (chord([text.si(1000) for _ in range(count)], echo.s())() for count in (2, 3))
    drain()
    assert len(fitting.get()) == 2
    with pytest.raises(ChordError, match="more than 2500 bytes"):
        too_large.get()
