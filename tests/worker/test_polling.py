"""The rules for when to poll. They need neither a clock nor a database."""

import math

import pytest

from tenantfair.utils import jitter
from tenantfair.worker.polling import PollSchedule, Standing

NOW = 100.0


@pytest.fixture(autouse=True)
def no_jitter(monkeypatch):
    """Make every pause the longest that it can be."""
    monkeypatch.setattr(jitter.source, "random", lambda: 0.0)


def polled(*, interval=1.0, notified=False, granted=False, due_in=None, standing=Standing(), **options):  # noqa: B008
    schedule = PollSchedule(interval)
    poll(schedule, notified=notified, granted=granted, due_in=due_in, standing=standing, **options)
    return schedule


def poll(schedule, *, now=NOW, notified=False, granted=False, due_in=None, standing=Standing(), **options):  # noqa: B008
    schedule.take_requests(now, now - 1 if notified else None)
    schedule.restart(now)
    schedule.expect_work_in(due_in, now)
    schedule.end_poll(standing, was_granted=granted, **options)


def answer(schedule, standing):
    """Return after how many seconds a notification is answered."""
    schedule.latest = math.inf
    schedule.note_notification(NOW, standing)
    return pytest.approx(schedule.next_at(NOW, is_requested=False) - NOW)


def sleep(schedule):
    return pytest.approx(schedule.next_at(NOW, is_requested=False) - NOW)


@pytest.mark.parametrize(("rivals", "seconds"), [(0, 0), (1, 0.02), (39, 0.78), (1000, 1)])
def test_the_hesitation_grows_with_the_rivals_up_to_the_interval(rivals, seconds):
    assert answer(polled(), Standing(rivals)) == seconds


def test_each_poll_draws_its_hesitation_anew(monkeypatch):
    schedule = polled()
    monkeypatch.setattr(jitter.source, "random", lambda: 0.75)
    poll(schedule)

    assert answer(schedule, Standing(10)) == 0.05


@pytest.mark.parametrize(("load", "seconds"), [(0, 0), (0.25, 0.05), (1, 0.2)])
def test_the_last_winner_goes_first_but_less_so_the_busier_it_is(load, seconds):
    assert answer(polled(notified=True, granted=True), Standing(10, load)) == seconds


def test_only_a_wake_up_makes_or_unmakes_a_winner():
    refilled, winner = polled(granted=True), polled(notified=True, granted=True)
    poll(winner)
    assert (answer(refilled, Standing(10)), answer(winner, Standing(10))) == (0.2, 0)

    poll(winner, notified=True)
    assert answer(winner, Standing(10)) == 0.2


def test_further_notifications_do_not_put_the_poll_off():
    schedule = polled()
    for moment in (NOW, NOW + 0.1, NOW + 0.19):
        schedule.note_notification(moment, Standing(10))

    assert sleep(schedule) == 0.2


def test_a_request_is_answered_at_once_in_any_fleet():
    schedule = polled()
    schedule.note_notification(NOW, Standing(1000))

    assert schedule.next_at(NOW, is_requested=True) == NOW


@pytest.mark.parametrize(
    ("rivals", "due_in", "seconds"),
    [(0, 0.5, 0.5), (10, 0.5, 0.7), (10, 0.02, 0.03), (1000, 0.5, 1), (10, None, 1)],
)
def test_a_timer_is_left_to_rivals_too_but_a_short_one_hardly(rivals, due_in, seconds):
    assert sleep(polled(due_in=due_in, standing=Standing(rivals))) == seconds


def test_the_worker_that_got_the_last_token_is_on_time_for_the_next():
    schedule = polled(due_in=0)
    poll(schedule, granted=True, due_in=0.5, standing=Standing(10))

    assert sleep(schedule) == 0.5


def test_a_lender_answers_a_timer_while_its_reserve_still_waits():
    assert sleep(polled(due_in=0.5, standing=Standing(20), patience=0.2)) == 0.7


def test_the_reserve_asks_again_without_a_hesitation():
    schedule = polled(due_in=0.5)
    schedule.try_again_at(NOW + 0.005)
    schedule.end_poll(Standing(20), was_granted=False)

    assert sleep(schedule) == 0.005


def test_without_rivals_only_a_lost_race_causes_a_hesitation_and_only_for_notifications():
    schedule = polled()
    schedule.note_claim(NOW, was_granted=False, is_filled=False, has_lost=True)
    poll(schedule, due_in=0.5)
    assert (sleep(schedule), answer(schedule, Standing())) == (0.5, 0.02)

    schedule.note_claim(NOW, was_granted=True, is_filled=False, has_lost=False)
    assert answer(schedule, Standing()) == 0


def test_nothing_shortens_a_back_off():
    schedule = polled()
    schedule.back_off(NOW, failures=2)
    schedule.note_notification(NOW, Standing())

    assert schedule.next_at(NOW, is_requested=True) == pytest.approx(NOW + 0.2)
