"""The databases of one worker get its threads in turn, and one that hangs keeps none."""

from collections import Counter
from types import SimpleNamespace

import pytest

from tenantfair.worker import threads
from tenantfair.worker.threads import ThreadPool, ThreadShare

ALL = 256


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = SimpleNamespace(now=0.0)
    monkeypatch.setattr(threads, "time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


def shares(pool, count=2):
    return [ThreadShare(pool, lambda: None) for _ in range(count)]


def start(share):
    """Start runs as the dispatcher of a busy database does, and return how many."""
    started = 0
    while demand := share.reserve(ALL, ALL):
        taken = share.take(demand)
        share.count_starts(taken, taken)
        started += taken
    return started


@pytest.mark.parametrize("size", [1, 2, 7])
def test_busy_databases_get_equal_starts_whichever_asks_first(size):
    pool = ThreadPool(size)
    first, *others = everyone = shares(pool, 3)
    assert [start(share) for share in everyone] == [size, 0, 0]

    starts = Counter()
    for _ in range(300):
        pool.vacate()
        for share in (first, *others):
            starts[share] += start(share)
        assert pool.idle == 0

    assert list(starts.values()) == [100, 100, 100]


def test_threads_that_a_claim_leaves_are_divided_among_the_line():
    pool, woken = ThreadPool(5), []
    idle, second, third = (ThreadShare(pool, lambda name=name: woken.append(name)) for name in "abc")
    assert [share.reserve(ALL, ALL) for share in (idle, second, third)] == [5, 0, 0]

    idle.release()

    assert woken == ["b", "c"]
    assert [share.reserve(ALL, ALL) for share in (second, third)] == [3, 2]


def test_a_claim_that_hangs_loses_its_threads_and_its_late_grant_gets_only_free_ones(clock):
    pool = ThreadPool(4)
    hung, other = shares(pool)
    assert (hung.reserve(ALL, ALL), other.reserve(ALL, ALL)) == (4, 0)

    clock.now = 0.2
    assert start(other) == 0
    clock.now = 0.3
    assert start(other) + start(other) == 4
    other.reserve(0, ALL)
    pool.vacate()

    assert hung.take(4) == 1


def test_a_slow_database_keeps_its_reservation_from_its_second_claim_on(clock):
    pool = ThreadPool(1)
    slow, other = shares(pool)
    taken = []
    for _ in range(2):
        assert slow.reserve(ALL, ALL) == 1
        clock.now += 1
        started = start(other) + start(other)
        taken.append(slow.take(1))
        other.reserve(0, ALL)
        if started:
            pool.vacate()

    assert taken == [0, 1]


def test_the_limit_of_tasks_is_for_all_databases_and_counts_only_starts():
    pool = ThreadPool(8, limit=3)
    one, other = shares(pool)
    assert (one.reserve(ALL, ALL), one.spare, other.reserve(ALL, ALL)) == (3, 5, 0)

    assert one.take(3) == 3
    assert other.reserve(ALL, ALL) == 0
    one.count_starts(3, 2)

    assert (start(other), pool.tasks_left) == (1, 0)


def test_threads_that_another_claim_has_reserved_are_not_spare():
    one, other = shares(ThreadPool(8))

    assert (one.reserve(ALL, 5), one.spare) == (5, 3)
    assert (other.reserve(ALL, 2), other.spare) == (2, 1)
