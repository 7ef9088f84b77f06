"""A silence counts only while the supervisor sees it, and a wait for a processor is told from a freeze."""

from itertools import count

import pytest

from tenantfair.utils import process_table
from tenantfair.worker.supervision.silence import Silence


@pytest.fixture
def checked(monkeypatch):
    def check(times, *, cpu_per_check=0.0, wants_cpu=False, is_stopped=False):
        used = count(step=cpu_per_check)
        monkeypatch.setattr(process_table, "cpu_time", lambda pid: next(used))
        monkeypatch.setattr(process_table, "any_thread_wants_cpu", lambda pid: wants_cpu)
        monkeypatch.setattr(process_table, "is_stopped", lambda pid: is_stopped)
        silence = Silence(1, alive_at=0.0, now=0.0)
        for now in times:
            silence.go_on(now)
        return silence

    return check


FOUR_SECONDS = [quarters / 4 for quarters in range(1, 17)]


@pytest.mark.parametrize(
    ("worker", "unhindered"),
    [
        pytest.param({}, 2.5, id="sleeps with the GIL"),
        pytest.param({"wants_cpu": True, "cpu_per_check": 0.25}, 2.25, id="computes with the GIL"),
        pytest.param({"wants_cpu": True, "cpu_per_check": 0.01}, 0.09, id="waits for a processor"),
    ],
)
def test_only_computing_and_sleeping_count_as_unhindered(checked, worker, unhindered):
    silence = checked(FOUR_SECONDS, **worker)

    assert (silence.seconds, silence.unhindered_seconds) == (4, pytest.approx(unhindered))


def test_a_pause_of_the_whole_machine_counts_as_one_late_check(checked):
    assert checked([0.25, 3600, 3600.25]).seconds == 1


def test_the_silence_of_a_stopped_process_begins_anew(checked):
    silence = checked(FOUR_SECONDS, is_stopped=True)

    assert (silence.seconds, silence.unhindered_seconds) == (0.5, 0)
