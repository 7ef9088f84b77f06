"""Who returns freed memory, and where nothing does. `tests/long/processes/test_memory.py` has real sizes."""

import errno
import os
import threading
from itertools import chain, repeat
from unittest.mock import Mock, call

import pytest

from tenantfair import runs
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tenantfair.worker.system import allocator
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread
from tests.support.tasks import echo

MIB = 1 << 20
find_glibc = allocator._glibc.__wrapped__


@pytest.fixture
def glibc(monkeypatch):
    """Stand in for the C library, in an environment that does not tune it."""
    for name in [name for name in os.environ if name.startswith(("MALLOC_", "GLIBC_TUNABLES"))]:
        monkeypatch.delenv(name)
    library = Mock(spec=["mallopt", "malloc_trim"])
    monkeypatch.setattr(allocator, "_glibc", lambda: library)
    return library


@pytest.fixture
def growing(monkeypatch):
    """Let the process be much larger at each look."""
    sizes = iter(range(0, 1 << 60, 100 * MIB))
    monkeypatch.setattr(allocator, "resident_bytes", lambda: next(sizes))


def work():
    return Worker(until_idle=True, listen=False).run()


def test_only_the_two_thresholds_are_set_and_not_the_number_of_heaps(glibc):
    with allocator.returning_memory():
        assert glibc.mallopt.mock_calls == [call(-3, 32 * MIB), call(-1, 16 * MIB)]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("MALLOC_ARENA_MAX", "2"),
        ("MALLOC_TRIM_THRESHOLD_", "1000000"),
        ("GLIBC_TUNABLES", "glibc.rtld.nns=4:glibc.malloc.mmap_threshold=65536"),
    ],
)
def test_a_tuned_malloc_keeps_its_thresholds_and_is_still_trimmed(glibc, growing, monkeypatch, name, value):
    monkeypatch.setenv(name, value)
    trimmed = threading.Event()
    glibc.malloc_trim.side_effect = lambda pad: trimmed.set()

    with allocator.returning_memory():
        allocator.note_task_end()
        assert trimmed.wait(LONGEST_WAIT_SECONDS)

    glibc.mallopt.assert_not_called()


def test_a_process_that_does_not_grow_is_never_trimmed(glibc, monkeypatch):
    looks = threading.Semaphore(0)
    monkeypatch.setattr(allocator, "resident_bytes", lambda: looks.release() or 500 * MIB)

    with allocator.returning_memory():
        for _ in range(4):
            allocator.note_task_end()
            assert looks.acquire(timeout=LONGEST_WAIT_SECONDS)

    glibc.malloc_trim.assert_not_called()


def test_trimming_goes_on_after_tasks_have_used_up_the_descriptors(glibc, monkeypatch):
    sizes = chain([MIB, OSError(errno.EMFILE, "too many")], repeat(500 * MIB))
    monkeypatch.setattr(allocator, "resident_bytes", Mock(side_effect=sizes))
    trimmed = threading.Event()
    glibc.malloc_trim.side_effect = lambda pad: trimmed.set()

    with allocator.returning_memory():
        allocator.note_task_end()
        assert trimmed.wait(LONGEST_WAIT_SECONDS)


def test_a_limit_is_not_judged_while_tasks_have_used_up_the_descriptors(monkeypatch):
    monkeypatch.setattr(allocator, "resident_bytes", Mock(side_effect=OSError(errno.EMFILE, "too many")))

    assert allocator.size_above(1) is None


@pytest.mark.parametrize("answer", [ValueError("unknown name"), OSError(22, "invalid"), [None]])
def test_another_c_library_is_left_alone(monkeypatch, answer):
    monkeypatch.setattr(os, "confstr", Mock(side_effect=answer))

    assert find_glibc() is None


def test_without_glibc_no_thread_starts_and_the_size_is_judged_as_it_is(monkeypatch):
    monkeypatch.setattr(allocator, "_glibc", lambda: None)
    before = set(threading.enumerate())

    with allocator.returning_memory():
        assert set(threading.enumerate()) <= before
        assert allocator.size_above(1) > 1


@pytest.mark.parametrize(
    ("sizes", "verdict", "trims"), [([100], None, 0), ([300, 100], None, 1), ([300, 101], 101, 1)]
)
def test_a_limit_judges_the_size_that_is_left_after_a_trim(glibc, monkeypatch, sizes, verdict, trims):
    monkeypatch.setattr(allocator, "resident_bytes", iter(sizes).__next__)

    assert (allocator.size_above(100), glibc.malloc_trim.call_count) == (verdict, trims)


@pytest.mark.django_db(transaction=True)
def test_runs_end_while_a_trim_hangs(glibc, growing):
    began, may_end = threading.Event(), threading.Event()
    glibc.malloc_trim.side_effect = lambda pad: (began.set(), may_end.wait(LONGEST_WAIT_SECONDS))
    worker = Worker(max_tasks=1, listen=False)

    def enqueue_during_the_trim():
        assert began.wait(LONGEST_WAIT_SECONDS)
        return runs.enqueue(echo, tenant_id="acme")

    enqueued = in_django_thread(enqueue_during_the_trim)
    try:
        assert worker.run() == 0
        assert (runs.get(enqueued.result()).state, glibc.malloc_trim.call_count) == ("completed", 1)
    finally:
        may_end.set()


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("execute", [drain, lambda: in_django_thread(work).result(LONGEST_WAIT_SECONDS)])
def test_drain_and_a_worker_in_another_programs_thread_leave_the_allocator_alone(glibc, growing, execute):
    run_id = runs.enqueue(echo, tenant_id="acme")

    execute()

    assert (runs.get(run_id).state, glibc.mock_calls) == ("completed", [])
