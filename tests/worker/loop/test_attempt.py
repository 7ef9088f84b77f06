"""On the shared event loop a coroutine needs no thread, and its attempt follows the rules of any other."""

import threading
from contextlib import contextmanager

import pytest
from django.core.management import call_command
from django.db import connections
from django.utils import translation

from tenantfair import policy, runs
from tenantfair.compat import signals
from tenantfair.models import Run
from tenantfair.worker import EXIT_DRAINED, Worker
from tests.support.db.many_databases import east  # noqa: F401
from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.support.factories import run_in
from tests.support.worker_parts import GATES, run_until_idle, running, until
from tests.worker import slow_tasks
from tests.worker.loop import tasks
from tests.worker.loop.support import TIMEOUT, end_of, enqueue, gate, records

LOOP = "tenantfair-loop"


def result_of(run_id):
    assert end_of(run_id) == ["completed"], runs.get(run_id).errors
    return runs.get(run_id).result


@contextmanager
def receiving(signal, receiver):
    signal.connect(receiver)
    try:
        yield
    finally:
        signal.disconnect(receiver)


@pytest.mark.parametrize(
    ("setting", "flags", "is_on"),
    [
        (False, [], False),
        (True, [], True),
        (False, ["--event-loop"], True),
        (True, ["--no-event-loop"], False),
    ],
)
def test_the_loop_is_a_choice_and_takes_only_coroutines(configure, setting, flags, is_on):
    configure(EVENT_LOOP=setting)
    coroutine, function = enqueue(tasks.where), enqueue(tasks.in_thread)
    unknown = run_in("queued", task_path="tests.worker.loop.tasks.missing").run_id

    call_command("tenantfair_worker", "--batch", *flags, verbosity=0)

    assert (result_of(coroutine) == LOOP) == is_on
    assert result_of(function).startswith("tenantfair-task-")
    assert Run.objects.get(run_id=unknown).claim_abandons >= 1


@pytest.mark.slow
def test_many_run_at_once_without_threads_and_each_in_its_own_context():
    expected = [[f"tenant {number}", ("de", "fr")[number % 2], 0] for number in range(40)]
    ids = [enqueue(tasks.meet, 40, language, tenant=tenant) for tenant, language, _ in expected]

    assert run_until_idle(concurrency=40) == EXIT_DRAINED

    assert list(map(result_of, ids)) == expected
    until(lambda: not any(thread.name.startswith(LOOP) for thread in threading.enumerate()), "the loop ends")


@pytest.mark.usefixtures("unshared_threads")
def test_the_concurrency_bounds_threads_and_coroutines_together():
    held = gate()
    ids = [enqueue(task, held) for task in (tasks.wait, tasks.in_thread) * 4]

    with running(Worker(concurrency=3)):
        until(lambda: len(tasks.SEEN) >= 3, "three have started")
        assert (len(tasks.SEEN), Run.objects.exclude(claim_token=None).count()) == (3, 3)
        GATES[held].set()
        assert [end_of(run_id) for run_id in ids] == [["completed"]] * 8


@pytest.mark.slow
def test_a_modules_client_works_from_run_to_run():
    ids = [enqueue(tasks.echo, text, tenant=text) for text in "abc"]

    assert run_until_idle(concurrency=1) == EXIT_DRAINED

    assert list(map(result_of, ids)) == ["A", "B", "C"]
    assert tasks.KEPT["reader"].cancelled()


@pytest.mark.parametrize(
    ("how", "end"),
    [
        ("exit", ["failed", "builtins.SystemExit"]),
        ("interrupt", ["failed", "builtins.KeyboardInterrupt"]),
        ("cancel", ["failed", "asyncio.exceptions.CancelledError"]),
        ("stop", ["completed"]),
        ("exit in a callback", ["completed"]),
    ],
)
def test_no_run_ends_another(how, end):
    held = gate()
    neighbour, bad = enqueue(tasks.wait, held), enqueue(tasks.misbehave, how, held)

    with running(Worker()):
        assert end_of(bad) == end
        GATES[held].set()
        assert end_of(neighbour) == ["completed"]


@pytest.mark.slow
def test_checkpoints_retries_yields_and_enqueues():
    run_id = enqueue(tasks.in_steps)

    with running(Worker()):
        assert end_of(run_id) == ["completed", "builtins.KeyError"]

    assert runs.get(run_id).result == "yielded"
    assert list(Run.objects.values_list("tenant_id", flat=True)) == ["acme"] * 2


def test_a_drain_asks_it_to_yield():
    begun = gate()
    run_id = enqueue(tasks.until_drain, begun)

    with running(Worker()) as code:
        GATES.wait(begun)

    assert (code.result(), runs.get(run_id).saved_state) == (EXIT_DRAINED, "drained")


def test_a_time_limit_cancels_it_and_its_query(monkeypatch):
    monkeypatch.setattr("tenantfair.worker.services.timeouts._INTERRUPT_SHARE", 0)
    ids = [enqueue(tasks.wait, waiting := gate()), enqueue(tasks.long_query, querying := gate())]
    sleeps = (
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()"
        f" AND wait_event = 'PgSleep' AND query ~ '{querying}'"
    )

    with running(Worker()) as code:
        until(lambda: tasks.value_of(sleeps), "the query runs")
        tasks.expire(waiting)
        tasks.expire(querying)
        assert list(map(end_of, ids)) == [["failed", TIMEOUT]] * 2

    assert GATES[f"{waiting} cancelled"].is_set()
    assert (code.result(), tasks.value_of(sleeps)) == (EXIT_DRAINED, 0)


@pytest.mark.slow
def test_one_that_ignores_its_cancellation_is_abandoned_and_the_loop_goes_on(configure, caplog):
    configure(STOP_GRACE=0.1)
    neighbour, stuck = enqueue(tasks.wait, held := gate()), enqueue(tasks.ignore_cancellation, deaf := gate())

    with running(Worker()):
        tasks.expire(deaf)
        assert end_of(stuck) == ["failed", TIMEOUT]
        GATES[deaf].set()
        GATES[held].set()
        assert end_of(neighbour) == ["completed"]

    assert (len(records(caplog, "task_stuck")), tasks.SEEN) == (1, ["loop"])


@pytest.mark.slow
def test_the_loss_of_its_run_cancels_it():
    run_id = enqueue(tasks.wait, held := gate())

    with running(Worker()) as code:
        GATES.wait(f"{held} reached")
        runs.cancel(run_id)
        GATES.wait(f"{held} cancelled")

    assert (code.result(), end_of(run_id)) == (EXIT_DRAINED, ["cancelled"])


@pytest.mark.slow
def test_what_a_failure_leaves_under_way_ends_before_its_outcome():
    run_id = enqueue(tasks.forget)
    seen = []

    with receiving(signals.task_finished, lambda **_: seen.extend(tasks.SEEN)):
        run_until_idle()

    assert seen == ["task", "job"]
    assert end_of(run_id) == ["failed", "builtins.ValueError"]


@pytest.mark.slow
def test_a_modules_client_outlives_the_failure_of_the_run_that_connected_it(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "STOP_GRACE": 0.1}

    with running(Worker()):
        assert end_of(enqueue(tasks.echo, "")) == ["failed", "builtins.AssertionError"]
        assert end_of(enqueue(tasks.echo, "b", tenant="b")) == ["completed"]


def test_one_runs_jobs_do_not_keep_threads_from_another():
    ids = [enqueue(tasks.fill_executor, held := gate()), enqueue(tasks.open_from_executor, held)]

    run_until_idle()

    assert list(map(end_of, ids)) == [["completed"]] * 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("age", "options", "most_sessions"),
    [(0, {}, 12), (None, {}, 4), (0, {"pool": {"min_size": 2}}, 2)],
    ids=["closed", "persistent", "pool"],
)
def test_each_attempt_keeps_one_clean_session_and_leaves_none(monkeypatch, age, options, most_sessions):
    ids = [enqueue(tasks.query, f"name {number}", tenant=f"t{number}") for number in range(12)]
    monkeypatch.setattr(type(connections["default"]), "_connection_pools", {})
    default = connections.settings["default"]
    changed = default | {"CONN_MAX_AGE": age, "OPTIONS": default["OPTIONS"] | options}
    monkeypatch.setitem(connections.settings, "default", changed)

    worker = Worker(until_idle=True, concurrency=4)
    with running(worker) as code:
        assert code.result(LONGEST_WAIT_SECONDS) == EXIT_DRAINED

    assert list(map(result_of, ids)) == [[None, f"name {number}"] for number in range(12)]
    assert worker.config.concurrency == 4
    assert len(set(tasks.SEEN)) <= most_sessions
    until(lambda: all(session.closed for session in tasks.SEEN), "the sessions close")
    until(lambda: all(each.name != "tenantfair-sync" for each in threading.enumerate()), "the threads end")


def test_a_transaction_left_open_fails_the_attempt():
    run_id = enqueue(tasks.leave_transaction)

    run_until_idle()

    assert end_of(run_id) == ["failed", "tenantfair.exceptions.TransactionLeftOpen"]


@pytest.mark.slow
def test_one_loop_serves_several_databases(east, configure, django_db_blocker):  # noqa: F811
    configure(EVENT_LOOP=True)
    ids = [enqueue(tasks.echo, tenant, tenant=tenant) for tenant in ("acme", "east")]
    steps = enqueue(tasks.in_steps, tenant="east")

    with django_db_blocker.unblock(), running(Worker(concurrency=1, listen=False, interval=0.05)):
        assert list(map(result_of, ids)) == ["ACME", "EAST"]
        assert end_of(steps) == ["completed", "builtins.KeyError"]

    assert Run.objects.using(east).count() == 3


def test_receivers_may_query_and_what_they_set_reaches_the_task():
    run_id, finished = enqueue(tasks.read_locals), []

    def on_start(**_):
        tasks.LOCAL.value = Run.objects.count()
        translation.activate("fr")

    def on_finish(task_result, **_):
        finished.append((task_result.return_value, Run.objects.count(), translation.get_language()))

    with receiving(signals.task_started, on_start), receiving(signals.task_finished, on_finish):
        run_until_idle()

    assert (result_of(run_id), finished) == ([1, "fr"], [([1, "fr"], 1, "fr")])


def test_a_receiver_that_keeps_nothing_in_its_thread_does_not_keep_the_thread(monkeypatch):
    # Python before 3.13 cannot tell.
    monkeypatch.setattr("tenantfair.execution.thread_state.ThreadLocalWatch.is_clean", lambda _: True)
    ids, started = [enqueue(tasks.meet, 5, "de") for _ in range(5)], []

    with receiving(signals.task_started, lambda **_: started.append(threading.current_thread().name)):
        run_until_idle()

    assert (list(map(end_of, ids)), started) == ([["completed"]] * 5, ["tenantfair-sync"] * 5)


@pytest.mark.slow
def test_a_backends_own_methods_surround_a_call_that_is_still_on_the_loop(settings):
    settings.TASKS = {"default": {"BACKEND": f"{tasks.__name__}.Wrapping"}}
    ids = [enqueue(tasks.where), enqueue(tasks.read_locals), enqueue(slow_tasks.coroutine, gate())]

    run_until_idle()

    assert result_of(ids[0]) == ["wrapped", LOOP]
    assert result_of(ids[1])[1][0] == ["acme", 3]
    assert end_of(ids[2]) == ["failed", TIMEOUT]


@pytest.mark.parametrize("is_on", [True, False])
def test_slots_on_the_loop_do_not_count_as_connections(caplog, is_on):
    run_until_idle(concurrency=1000, event_loop=is_on)

    assert any("connections" in each.getMessage() for each in records(caplog, "settings_doubtful")) != is_on


def test_each_coroutine_keeps_the_backlog_quota_of_its_own_tenant(configure):
    configure(DEFAULT_MAX_BACKLOG=3)
    policy.synchronize()
    policy.configure("big", max_backlog=policy.UNLIMITED)
    gates = {"acme": gate(), "big": gate()}
    run_ids = [enqueue(tasks.fill_the_backlog, name, tenant=tenant) for tenant, name in gates.items()]

    with running(Worker(concurrency=2)):
        until(lambda: set(gates.values()) <= set(tasks.GUESTS), "both are on the loop at once")
        for name in gates.values():
            GATES[name].set()
        assert list(map(end_of, run_ids)) == [["failed", "tenantfair.exceptions.BacklogFull"], ["completed"]]

    assert [Run.objects.filter(tenant_id=tenant, finished_at=None).count() for tenant in gates] == [2, 11]
