"""When a job gets a thread, and when outcomes are stored."""

import pytest

from tenantfair.worker.pacing import Forecast, Queued, Running, is_quiet, wait_for_batch, wait_for_thread

NOW = 100.0
MS = 0.001


def forecast_of(*runs):
    """Return the forecast after many such runs: their CPU time, the process's, and their length in ms."""
    forecast = Forecast()
    for run in runs * 100:
        forecast = forecast.after(*(each * MS for each in run))
    return forecast


THREADS = {
    "empty": ([(0.2, 0.2, 0.2)], 1),
    "one query": ([(0.5, 1, 1)], 2),
    "one query on a slow processor": ([(3.5, 7, 7)], 2),
    "ten queries": ([(4, 8, 8)], 2),
    "a hundred queries": ([(40, 80, 80)], 2),
    "often waits for the GIL": ([(0.5, 1, 1), (0.5, 3, 3)], 2),
    "a distant database": ([(0.5, 1, 3)], 5),
    "ten queries to a distant database": ([(5, 10, 30)], 5),
    "waits for a service": ([(0.2, 1, 5)], 17),
    "sometimes waits": ([(0.2, 1, 100), (0.5, 1, 1), (0.5, 1, 1)], 17),
    "computes in Python": ([(50, 50, 50)], 2),
    "computes for longer than any job may wait": ([(5000, 5000, 5000)], 17),
    "computes in native code on several processors": ([(50, 100, 50)], 17),
    "runs in a task process": ([(0, 1, 1)], 17),
    "a coarse clock": ([(0, 0, 0)], 17),
    "has never run": ([], 17),
}


@pytest.mark.parametrize("task", THREADS)
def test_a_tasks_load_decides_how_many_of_17_threads_wake(task):
    runs, expected = THREADS[task]
    forecast, running = forecast_of(*runs), []
    facts = {"ended_at": NOW, "claimed_at": NOW, "patience": forecast.patience}

    while len(running) < 17 and not wait_for_thread(NOW, running, **facts):
        running.append(Running(NOW + forecast.patience, forecast.load))

    assert len(running) == expected


@pytest.mark.parametrize(("milliseconds", "patience"), [(1, 4), (8, 18), (80, 162)])
def test_the_patience_follows_from_the_tasks_own_length(milliseconds, patience):
    assert forecast_of((1, 1, milliseconds)).patience == pytest.approx(patience * MS, rel=0.001)


# In milliseconds from now: when each running job of half a load is overdue, when the last job has ended, when
# the next one was claimed, and how long that waits.
WAITS = {
    "there is room": ([5], -1, 0, 0),
    "the interpreter is full": ([5, 8], -1, 0, 5),
    "a job that takes too long gives up its place": ([-1, 8], -2, 0, 0),
    "others have taken the places of two such jobs": ([-1, -1, 5, 8], -2, 0, 5),
    "a third has taken too long, and none has ended": ([-1, -1, -1, 5, 8], -2, 0, 0),
    "three hang, and others keep ending": ([-9, -9, -9, 5, 8], -2, 0, 5),
    "the running jobs are long": ([300, 300], -1, 0, 200),
    "they would outlast the longest wait": ([9000, 9000], -1, 0, 0),
    "the job was claimed ahead": ([50, 50], -1, -190, 10),
    "it has waited for as long as any may": ([50, 50], -1, -201, 0),
}


@pytest.mark.parametrize("case", WAITS)
def test_how_long_the_next_job_waits(case):
    overdue, ended, claimed, expected = WAITS[case]
    running = [Running(NOW + each * MS, 0.5) for each in overdue]

    times = {"ended_at": NOW + ended * MS, "claimed_at": NOW + claimed * MS}

    assert wait_for_thread(NOW, running, **times, patience=9.0) == pytest.approx(expected * MS)


@pytest.mark.parametrize(("overdue", "expected"), [([18, 18], 18), ([200, 200], 0), ([4, 200], 0)])
def test_a_job_of_one_query_waits_for_none_that_is_much_longer(overdue, expected):
    running = [Running(NOW + each * MS, 0.5) for each in overdue]

    seconds = wait_for_thread(NOW, running, ended_at=NOW, claimed_at=NOW, patience=4 * MS)

    assert seconds == pytest.approx(expected * MS)


BESIDE_ONE = {"own_jobs": 0, "jobs": 15, "tenants": 1, "waited": 60, "oldest_waited": 60}
BESIDE_MANY = BESIDE_ONE | {"tenants": 15}
QUIET = {
    "a backlog under a cap of one, beside one tenant's flood": (BESIDE_ONE, True),
    "one more of that flood": (BESIDE_ONE | {"own_jobs": 15}, False),
    "one more of a flood of many tenants": (BESIDE_MANY, False),
    "a new run beside that flood": (BESIDE_MANY | {"waited": 0.01}, True),
    "a new run of a tenant whose jobs wait": (BESIDE_MANY | {"waited": 0.01, "own_jobs": 1}, False),
    "one of many tenants' new runs": (BESIDE_MANY | {"waited": 0.01, "oldest_waited": 0.02}, False),
}


@pytest.mark.parametrize("case", QUIET)
def test_which_jobs_pass_a_flood(case):
    facts, expected = QUIET[case]

    assert is_quiet(**facts) is expected


IDLE = {"outcomes": 10, "is_urgent": False, "leases_ahead": 0, "queued": Queued(), "claim_seconds": 5 * MS}
OURS = {"ours", "another"}
BATCHES = {
    "no work is in hand": ({}, 0),
    "the jobs would not outlast the next claim": ({"queued": Queued(5, 9 * MS, OURS)}, 0),
    "nor would they, but most are still to run": ({"queued": Queued(6, 9 * MS, OURS)}, 9),
    "they would outlast it": ({"queued": Queued(5, 50 * MS, OURS)}, 40),
    "the database is distant": ({"queued": Queued(5, 50 * MS, OURS), "claim_seconds": 20 * MS}, 10),
    "the jobs are long": ({"queued": Queued(5, 60, OURS)}, 100),
    "they are all another database's": ({"queued": Queued(5, 60, {"another"})}, 0),
    "leases were claimed ahead": ({"leases_ahead": 1}, 100),
    "the batch is full": ({"leases_ahead": 1, "queued": Queued(5, 60, OURS), "outcomes": 32}, 0),
    "a stop, a drain or a quiet tenant's outcome": ({"leases_ahead": 1, "is_urgent": True}, 0),
}


@pytest.mark.parametrize("case", BATCHES)
def test_how_long_outcomes_wait_for_a_fuller_batch(case):
    changes, expected = BATCHES[case]

    assert wait_for_batch(using="ours", **IDLE | changes) == pytest.approx(expected * MS)
