"""At the drain timeout a task is stopped before its run is given back, so the run is not doubled."""

import pytest

from tenantfair import runs
from tenantfair.compat import signals
from tenantfair.execution.control import CallControl
from tenantfair.worker import EXIT_UNDRAINED, Worker
from tenantfair.worker.services import timeouts
from tests.support.db.threads import LONGEST_WAIT_SECONDS, in_django_thread
from tests.support.docs_pages import ROOT
from tests.support.factories import policy_in_force, run_in
from tests.support.worker_parts import GATES
from tests.worker import worker_tasks

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def patient(monkeypatch):
    """Wait for the tasks' clean-up however slow the machine is."""
    monkeypatch.setattr(timeouts, "UNWINDING_SECONDS", LONGEST_WAIT_SECONDS)
    monkeypatch.setattr("tenantfair.worker.worker._CUT_OFF_SECONDS", 2 * LONGEST_WAIT_SECONDS)


@pytest.fixture
def name(request):
    return request.node.nodeid


@pytest.fixture
def cut_off(name):
    """Return a function that stops a worker while it runs a task, and returns the run."""
    workers = []

    def run_and_stop(task, **options):
        policy_in_force()
        run = run_in("queued", task_path=task.module_path, args=[name])
        workers.append(worker := Worker(listen=False, drain_timeout=0, **options))
        code = in_django_thread(worker.run)
        GATES.wait(f"{name} started")
        worker.stop()
        assert code.result(LONGEST_WAIT_SECONDS) == EXIT_UNDRAINED
        return runs.get(run.run_id)

    yield run_and_stop
    # After 75 a worker leaves its threads to the end of the process.
    assert all(worker._close(LONGEST_WAIT_SECONDS) for worker in workers)


@pytest.mark.parametrize(
    ("task", "event_loop"),
    [(worker_tasks.endless, False), (worker_tasks.endless_async, False), (worker_tasks.endless_async, True)],
)
def test_a_task_cleans_up_while_the_run_is_still_its_own(patient, cut_off, name, task, event_loop, caplog):
    run = cut_off(task, event_loop=event_loop)

    assert GATES[f"{name} cleaned up as owner"].is_set()
    assert (run.state, run.claim_attempts, run.failures) == ("ready", 0, 0)
    (warning,) = (each for each in caplog.records if getattr(each, "event", "") == "run_cut_off")
    assert (warning.levelname, warning.run_id) == ("WARNING", str(run.run_id))
    assert f"of {task.module_path} is cut off at {ROOT}/tests/" in warning.getMessage()


def test_a_task_that_swallows_the_interruption_has_not_completed(patient, cut_off):
    run = cut_off(worker_tasks.return_when_interrupted)

    assert (run.state, run.claim_attempts, run.failures) == ("ready", 0, 0)


def test_a_task_that_has_returned_before_the_cut_completes(patient, cut_off, name, monkeypatch, caplog):
    def hold_up(task_result, **_):
        GATES[f"{name} started"].set()
        GATES.wait(name)

    attempt = CallControl.cut_off
    monkeypatch.setattr(CallControl, "cut_off", lambda control: (attempt(control), GATES[name].set())[0])
    signals.task_finished.connect(hold_up)
    try:
        assert cut_off(worker_tasks.echo).state == "completed"
    finally:
        signals.task_finished.disconnect(hold_up)
    assert "is cut off" not in caplog.text


@pytest.mark.slow
def test_a_task_that_was_blocked_does_not_go_on_after_its_run_is_given_back(cut_off, name):
    run = cut_off(worker_tasks.blocked)
    GATES[name].set()
    GATES.wait(f"{name} left")

    assert not GATES[f"{name} went on"].is_set()
    assert (run.state, run.claim_attempts, run.failures) == ("ready", 0, 0)
