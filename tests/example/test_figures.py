"""The arithmetic behind the figures of the demo and the replay."""

import pytest

from example_project.demo.engines import Job, Ran
from example_project.demo.figures import jain, percentile
from example_project.demo.long_runs import LONG, SHORT, shares
from example_project.demo.replay import swf
from example_project.demo.replay.run import Pace
from example_project.demo.replay.waits import Figures, Waited, by_work, figures, ideal_fifo


def test_percentiles_are_nearest_ranks():
    values = [4.0, 2.0, 3.0, 1.0]

    assert [percentile(values, share) for share in (0.0, 0.5, 0.51, 0.95, 1.0)] == [1, 2, 3, 4, 4]


def test_jain_s_index_is_1_for_equals_and_1_in_n_for_one_who_has_all():
    assert jain([3, 3, 3]) == pytest.approx(1)
    assert jain([5, 0, 0, 0]) == pytest.approx(1 / 4)
    assert jain([]) == jain([0, 0]) == 1


def test_shares_count_the_worker_seconds_within_the_window():
    jobs = [
        Ran(SHORT[0], enqueued=90, started=100, finished=101, completed=True),
        Ran(SHORT[1], enqueued=90, started=103, finished=109, completed=True),
        Ran(SHORT[2], enqueued=90, started=105, finished=106, completed=True),
        Ran(LONG, enqueued=90, started=102, finished=None, completed=False),
    ]

    assert shares(jobs, window=4) == dict.fromkeys(SHORT, 0) | {SHORT[0]: 0.25, SHORT[1]: 0.25, LONG: 0.5}


def test_compression_changes_submit_times_alone_and_speed_all_times():
    log = swf.Log([swf.Job(100, None, 40, "a"), swf.Job(300, None, 60, "b")])

    assert log.load(threads=2) == 0.25
    assert Pace(compression=4, speed=10, threads=2, cap=None).schedule(log) == [
        Job(0, "a", 4),
        Job(5, "b", 6),
    ]


def test_users_are_ranked_by_their_run_time_and_not_by_their_number_of_jobs():
    assert by_work([Job(0, "many", 1), Job(0, "many", 1), Job(0, "long", 3)]) == ["long", "many"]


def test_a_group_s_p95_is_taken_over_all_its_jobs():
    waits = [Waited("a", 30), Waited("b", 20), Waited("c", 10), *[Waited("d", 2)] * 20]

    assert figures(waits, ["a", "b", "c", "d"]) == Figures(
        lighter_half=2, median_user=15, heaviest=30, mean=pytest.approx(100 / 23), mean_user=15.5
    )


def test_in_an_ideal_fifo_queue_a_job_waits_for_the_first_free_thread():
    jobs = [Job(0, "a", 10), Job(0, "a", 4), Job(1, "b", 1), Job(2, "c", 1), Job(20, "d", 1)]

    assert [wait.seconds for wait in ideal_fifo(jobs, threads=2)] == [0, 0, 3, 3, 0]
