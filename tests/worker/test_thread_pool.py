"""The databases of one worker get its threads in turn or by their load, and one that hangs keeps none."""

from collections import Counter, deque
from types import SimpleNamespace

import pytest

from tenantfair.worker.thread_pool import ThreadPool, ThreadShare
from tenantfair.worker.waiting import Wakeup

ALL = 256


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    clock = SimpleNamespace(now=0.0)
    monkeypatch.setattr("tenantfair.worker.thread_pool.time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


def shares(pool, count=2):
    return [ThreadShare(pool, Wakeup()) for _ in range(count)]


def start(share):
    """Start runs as the dispatcher of a busy database does, and return how many."""
    started = 0
    while demand := share.reserve(ALL):
        taken = share.take(demand)
        share.count_starts(taken, taken)
        started += taken
    return started


def finish(share):
    """End one task of `share` and store its outcome."""
    lease = object()
    share.end_task(lease, had_thread=True)
    share.forget([lease])


@pytest.mark.parametrize("size", [1, 2, 7])
def test_busy_databases_get_equal_starts_whichever_asks_first(size):
    pool = ThreadPool(size, None)
    first, *others = everyone = shares(pool, 3)
    assert [start(share) for share in everyone] == [size, 0, 0]

    starts, running = Counter(), deque([first] * size)
    for _ in range(300):
        finish(running.popleft())
        for share in (first, *others):
            started = start(share)
            starts[share] += started
            running += [share] * started
        assert pool.idle == 0

    assert list(starts.values()) == [100, 100, 100]


def test_threads_that_a_claim_leaves_are_divided_among_the_line():
    idle, second, third = shares(ThreadPool(5, None), 3)
    assert [share.reserve(ALL) for share in (idle, second, third)] == [5, 0, 0]

    idle.release()

    assert [share.wakeup.is_requested for share in (idle, second, third)] == [False, True, True]
    assert [share.reserve(ALL) for share in (second, third)] == [3, 2]


def test_a_claim_that_hangs_loses_its_threads_and_its_late_grant_gets_only_free_ones(clock):
    pool = ThreadPool(4, None)
    hung, other = shares(pool)
    assert (hung.reserve(ALL), other.reserve(ALL)) == (4, 0)

    clock.now = 0.2
    assert start(other) == 0
    clock.now = 0.3
    assert start(other) + start(other) == 4
    other.reserve(0)
    finish(other)

    assert hung.take(4) == 1


def test_a_slow_database_keeps_its_reservation_from_its_second_claim_on(clock):
    pool = ThreadPool(1, None)
    slow, other = shares(pool)
    taken = []
    for _ in range(2):
        assert slow.reserve(ALL) == 1
        clock.now += 1
        started = start(other) + start(other)
        taken.append(slow.take(1))
        other.reserve(0)
        if started:
            finish(other)

    assert taken == [0, 1]


def test_the_limit_of_tasks_is_for_all_databases_and_counts_only_starts():
    pool = ThreadPool(8, limit=3)
    one, other = shares(pool)
    assert (one.reserve(ALL), other.reserve(ALL)) == (3, 0)

    assert one.take(3) == 3
    assert other.reserve(ALL) == 0
    one.count_starts(3, 2)

    assert (start(other), pool.tasks_left) == (1, 0)


def test_claims_on_two_databases_lend_all_but_one_reserve():
    one, other = shares(ThreadPool(8, None))
    one.kept = other.kept = 2

    assert (one.reserve(5), one.lendable) == (5, 5)
    assert (other.reserve(3), other.lendable) == (3, 1)


def test_a_late_grant_for_the_reserve_gets_only_free_threads(clock):
    late, other = shares(ThreadPool(4, None, shares_slots=True))
    late.kept = other.kept = 2
    other.take(other.reserve(2))
    other.release()
    assert (late.reserve(ALL), late.lendable) == (2, 0)
    clock.now += 2.1
    assert other.take(other.reserve(1)) == 1
    other.release()

    assert late.take(2) == 1


def test_late_loans_get_no_thread_of_the_reserve(clock):
    late, other = shares(ThreadPool(4, None, shares_slots=True))
    late.kept = other.kept = 1
    late.reserve(ALL)
    clock.now += 2.1
    other.reserve(ALL)
    other.take(2)
    other.release()

    assert late.take(3) == 1


def test_an_outcome_that_is_being_stored_keeps_its_thread_only_from_its_own_database():
    one, other = shares(ThreadPool(1, None))
    assert start(one) == 1

    one.end_task("lease", had_thread=True)

    assert (one.free, one.has_work, start(one)) == (0, True, 0)
    assert start(other) == 1


def test_a_lease_that_got_no_thread_frees_none():
    pool = ThreadPool(2, None)
    late, other = shares(pool)
    assert start(other) == 2

    late.end_task("lease", had_thread=False)
    late.forget(["lease"])

    assert (pool.idle, late.running, start(late)) == (0, 0, 0)


class Busy:
    """A database whose `tenants` always have work, and get its starts by the fewest running."""

    def __init__(self, pool, tenants):
        self.share = ThreadShare(pool, Wakeup())
        self.tenants, self.running = deque(range(tenants)), deque()

    def launch(self, demand):
        taken = self.share.take(demand)
        for _ in range(taken):
            self.running.append(lease := object())
            self.share.assign(lease, self.tenants[0])
            self.tenants.rotate()
        self.share.count_starts(taken, taken)

    def poll(self):
        while demand := self.share.reserve(ALL):
            self.launch(demand)

    def end(self):
        self.share.end_task(lease := self.running.popleft(), had_thread=True)
        return lease

    def finish(self):
        self.share.forget([self.end()])


def sharing(size, *tenants):
    pool = ThreadPool(size, None, shares_slots=True)
    return [Busy(pool, count) for count in tenants]


@pytest.mark.parametrize(("tenants", "threads"), [(7, [1, 7]), (3, [2, 6]), (1, [4, 4]), (100, [1, 7])])
def test_shared_slots_go_to_the_databases_by_their_busy_tenants_however_long_runs_take(tenants, threads):
    slow, quick = sharing(8, 1, tenants)
    slow.poll()
    quick.poll()
    for step in range(1, 400):
        (quick if step % 20 and quick.running else slow).finish()
        slow.poll()
        quick.poll()

    assert [len(slow.running), len(quick.running)] == threads


class Borrowing(Busy):
    """A database with one such tenant, whose dispatcher keeps a reserve and polls only when it is woken."""

    def __init__(self, pool):
        super().__init__(pool, 1)
        self.share.kept = 2
        self.share.wakeup.request()

    def poll(self):
        share = self.share
        was_woken, share.wakeup.is_requested = share.wakeup.is_requested, False
        while was_woken and (demand := share.reserve(ALL)):
            granted = max(share.lendable, 0 if self.running else 1)
            share.wants_loan = granted < demand
            self.launch(granted)
            if share.wants_loan:
                break
        share.release()


def test_borrowers_on_two_databases_divide_the_threads_beyond_the_reserve():
    pool = ThreadPool(10, None, shares_slots=True)
    first, second = Borrowing(pool), Borrowing(pool)
    for _ in range(10):
        if first.running:
            first.finish()
        for database in (first, second) * 2:
            database.poll()

    assert [len(first.running), len(second.running)] == [4, 4]
    assert [each.share.wakeup.is_requested for each in (first, second)] == [False, False]


def test_a_thread_that_is_freed_during_a_claim_stays_with_the_database_that_holds_fewer():
    slow, quick = sharing(4, 1, 3)
    quick.launch(quick.share.reserve(3))
    quick.share.release()
    slow.poll()
    quick.finish()
    assert quick.share.reserve(ALL) == 1

    quick.finish()
    slow.poll()
    # The claim began too early to see the free slot, and gets nothing.
    quick.share.release()
    slow.poll()

    assert (len(slow.running), quick.share.reserve(ALL)) == (1, 2)


def test_shared_slots_that_one_database_cannot_use_go_to_the_other():
    slow, quick = sharing(4, 1, 3)
    quick.poll()
    slow.poll()
    for _ in range(4):
        quick.finish()
        quick.share.reserve(ALL)
        quick.share.release()
        slow.poll()

    assert len(slow.running) == 4


@pytest.mark.parametrize("hangs_in", ["claim", "outcome"])
def test_a_database_that_hangs_keeps_no_shared_slot(clock, hangs_in):
    hanging, other = sharing(2, 5, 1)
    hanging.poll()
    for _ in range(2):
        hanging.finish() if hangs_in == "claim" else hanging.end()
    hanging.share.reserve(ALL)
    other.poll()
    assert not other.running

    clock.now += 2.1
    other.poll()

    assert len(other.running) == 2


def test_databases_that_share_one_slot_take_it_in_turn():
    databases = sharing(1, 1, 7, 2)
    holders = []
    for _ in range(9):
        for database in databases:
            database.poll()
        (holder,) = (database for database in databases if database.running)
        holders.append(databases.index(holder))
        holder.finish()

    assert holders == [0, 1, 2] * 3


def test_a_dispatcher_that_gets_shared_slots_at_once_is_not_woken_again():
    (database,) = sharing(2, 1)

    assert (database.share.reserve(ALL), database.share.wakeup.is_requested) == (2, False)
