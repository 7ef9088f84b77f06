"""Short jobs share a few threads, and no job waits long behind another."""

import threading
from types import SimpleNamespace

import pytest

from tenantfair.worker import job_queue
from tenantfair.worker.job_queue import Facts, JobQueue
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.worker_parts import until

THREADS = 12
# The CPU time of a run, that of its process meanwhile, and its duration.
ONE_QUERY = (0.0005, 0.001, 0.001)
LATE = 0.0041
FLOOD, OTHER = ("default", "flood"), ("default", "other")


class Rig:
    """Threads that take one job each and keep it, and a clock that only the test moves."""

    def __init__(self):
        self.clock = SimpleNamespace(now=0.0)
        self.queue = JobQueue(lambda: self.clock.now)
        self.thread_of = {}
        self.threads = [threading.Thread(target=self.take, args=[n], daemon=True) for n in range(THREADS)]
        for thread in self.threads:
            thread.start()

    def take(self, thread):
        self.thread_of[self.queue.take(thread)] = thread

    def add_after(self, runs, task="task"):
        """Add a job for each thread, after many such runs of `task`."""
        for run in runs * 50:
            self.queue.note_run(task, *run)
        for job in range(THREADS):
            self.queue.add(job, Facts("task", FLOOD, claimed_at=0.0, waited=9.0))

    def taken(self):
        """Return how many jobs have a thread, once no more will get one at the clock's time."""
        queue = self.queue

        def is_settled():
            with queue._lock:
                return not queue._jobs or (queue._watcher is not None and queue._wait_for_thread())

        until(is_settled, "the threads have taken what they may")
        count = queue._jobs[0][0] if queue._jobs else THREADS
        until(lambda: sorted(self.thread_of) == list(range(count)), "the oldest jobs have threads")
        return count

    def end(self, job):
        """End a job, and let its thread take the next."""
        self.queue.note_run("task", *ONE_QUERY)
        self.take(self.thread_of[job])


@pytest.fixture
def rig():
    yield (rig := Rig())
    rig.queue.take_all()
    for _ in rig.threads:
        rig.queue.end_thread()
    for thread in rig.threads:
        thread.join(LONGEST_WAIT_SECONDS)
        assert not thread.is_alive()


@pytest.mark.parametrize(
    ("runs", "threads"),
    [
        pytest.param([(0.0002, 0.0002, 0.0002)], 1, id="empty"),
        pytest.param([ONE_QUERY], 2, id="one query"),
        pytest.param([(0.004, 0.008, 0.008)], 2, id="ten queries"),
        pytest.param([(0.0005, 0.001, 0.003)], 5, id="a distant database"),
        pytest.param([(0.0002, 0.001, 0.005)], THREADS, id="waits"),
    ],
)
def test_the_threads_that_are_woken_depend_on_how_the_task_has_run(rig, runs, threads):
    rig.add_after(runs)

    assert rig.taken() == threads


def test_no_job_waits_for_a_task_that_has_never_run(rig):
    rig.add_after([ONE_QUERY], "another")

    assert rig.taken() == THREADS


@pytest.mark.parametrize(("seconds", "jobs"), [(5.0, 2), (0.1, 2), (0.1, 3)])
def test_a_short_job_does_not_wait_for_another_tenants_long_ones(rig, seconds, jobs):
    for _ in range(50):
        rig.queue.note_run("long", seconds / 2, seconds, seconds)
        rig.queue.note_run("task", *ONE_QUERY)
    for job in range(jobs):
        rig.queue.add(job, Facts("long", FLOOD, claimed_at=0.0, waited=9.0))
    until(lambda: len(rig.thread_of) == 2, "two long jobs have threads")

    rig.queue.add("short", Facts("task", OTHER, claimed_at=0.0, waited=9.0))

    until(lambda: "short" in rig.thread_of, "it has a thread")


class TestShortJobs:
    @pytest.fixture(autouse=True)
    def two_are_running(self, rig):
        rig.add_after([ONE_QUERY])
        assert rig.taken() == 2

    def test_the_same_threads_take_them_in_turn(self, rig):
        for job in range(THREADS - 2):
            rig.clock.now += LATE / 4
            rig.end(job)
            assert rig.taken() == job + 3

        assert len(set(rig.thread_of.values())) == 2

    def test_if_none_ends_two_more_get_threads_and_then_all_do(self, rig):
        rig.clock.now += LATE
        assert rig.taken() == 4

        rig.clock.now += LATE
        assert rig.taken() == THREADS

    def test_one_that_goes_on_loses_its_place_although_the_queue_moves(self, rig):
        for job in (1, 2):
            rig.clock.now += LATE / 2
            rig.end(job)

        assert rig.taken() == 5

    def test_a_quiet_tenants_job_gets_a_thread_at_once(self, rig):
        assert rig.queue.add("quiet", Facts("task", OTHER, claimed_at=0.0, waited=9.0))

        until(lambda: "quiet" in rig.thread_of, "it has a thread")
        assert rig.queue.take_all() == list(range(2, THREADS))

    def test_a_job_that_was_claimed_long_ago_does_not_wait_behind_newer_ones(self, rig):
        rig.queue.add("old", Facts("task", FLOOD, claimed_at=-0.3, waited=9.0))

        until(lambda: "old" in rig.thread_of, "it has a thread")
        assert rig.queue.take_all() == list(range(2, THREADS))

    def test_a_database_has_work_in_hand_until_its_last_job_has_a_thread(self, rig):
        assert list(rig.queue.queued().aliases) == ["default"]

        for _ in range(2):
            rig.clock.now += LATE
            rig.taken()
        assert not rig.queue.queued().aliases

    def test_the_work_in_hand_is_that_of_the_jobs_that_wait(self, rig):
        assert rig.queue.queued().seconds == pytest.approx((THREADS - 2) * ONE_QUERY[0], rel=0.01)

        rig.queue.take_all()
        assert rig.queue.queued().seconds == 0

    def test_those_that_wait_can_be_taken_back(self, rig):
        assert (rig.queue.take_all(), rig.queue.take_all()) == (list(range(2, THREADS)), [])


def test_the_paths_of_unknown_tasks_do_not_pile_up():
    queue = JobQueue()
    for number in range(3 * job_queue._MOST_TASKS):
        queue.note_run(f"gone.{number}", *ONE_QUERY)

    assert 0 < len(queue._forecasts) <= job_queue._MOST_TASKS
