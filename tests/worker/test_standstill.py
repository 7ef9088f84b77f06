"""A worker that has no thread to lend logs once where its runs are, unless one of them moves."""

import logging

import pytest

from tenantfair.runs.attempts.progress import Report
from tenantfair.worker import standstill
from tests.support.factories import lease_of, run_in
from tests.support.worker_parts import worker_context

pytestmark = pytest.mark.django_db


class Scene:
    """A worker whose runs never begin, and a clock that the test moves."""

    def __init__(self, caplog, threads, busy):
        self.now, self._caplog, self._watch = 0.0, caplog, standstill.Standstill()
        self.context = worker_context(threads=threads)
        self.running = [self.start(f"shop.task_{number % 12}") for number in range(busy)]

    def start(self, task):
        assert self.context.threads.take(1) == 1
        (held,) = self.context.leases.take([lease_of(run_in("claimed", task_path=task))], have_threads=True)
        return held

    def monotonic(self):
        return self.now

    def after(self, *seconds):
        """Check after each of these times, and return what was logged."""
        self._caplog.clear()
        for each in seconds:
            self.now += each
            self._watch.check([self.context])
        return [record.getMessage().partition(": ")[2] for record in self._caplog.records]


@pytest.fixture
def scene(caplog, monkeypatch):
    def make(threads, busy):
        made = Scene(caplog, threads, busy)
        monkeypatch.setattr(standstill, "time", made)
        return made

    caplog.set_level(logging.INFO, "tenantfair.worker")
    monkeypatch.setattr(standstill, "in_thread", lambda function, *arguments: function(*arguments))
    return make


def test_each_standstill_is_logged_once_after_a_minute(scene):
    worker = scene(threads=1, busy=1)

    assert worker.after(0, 59) == []
    assert worker.after(1, 60, 600) == ["1 run of shop.task_0 is at an unknown place"]

    worker.context.leases.end(worker.running[0])
    worker.start("shop.next")
    assert worker.after(1, 59) == []
    assert worker.after(1) == ["1 run of shop.next is at an unknown place"]


def test_runs_of_which_one_reports_progress_are_not_at_a_standstill(scene):
    worker = scene(threads=2, busy=2)

    for done in range(5):
        worker.running[0].monitor.meter.latest = Report(done, None, "")
        assert worker.after(1, 50) == []
    assert len(worker.after(10)) == 2


@pytest.mark.parametrize(("kept", "is_draining", "lines"), [(0, False, 0), (1, False, 1), (0, True, 1)])
def test_a_free_thread_counts_only_if_the_worker_would_lend_it(scene, kept, is_draining, lines):
    worker = scene(threads=2, busy=1)
    worker.context.threads.kept = kept
    if is_draining:
        worker.context.databases.stop_claiming()

    assert len(worker.after(0, 60, 60)) == lines


def test_only_the_ten_largest_groups_are_named(scene):
    lines = scene(threads=13, busy=13).after(0, 60)

    assert len(lines) == 11
    assert (lines[0], lines[-1]) == (
        "2 runs of shop.task_0 are at an unknown place",
        "runs at other places: 2",
    )
