"""What log records about one run carry: the run always, its tenant where `LOG_TENANTS` is on."""

from __future__ import annotations

import ast
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from psycopg.errors import AdminShutdown

import tenantfair
from tenantfair import runs
from tenantfair.compat import signals
from tenantfair.core import errors
from tenantfair.core.task_options import TaskOptions
from tenantfair.execution import execute
from tenantfair.execution.connections import waiting
from tenantfair.execution.connections.turns import Turns
from tenantfair.execution.control import CallControl
from tenantfair.models import Run
from tenantfair.runs.attempts import isolating
from tenantfair.worker import Worker
from tenantfair.worker.loop.host import Host
from tenantfair.worker.loop.spares import Spares
from tenantfair.worker.loop.stalls import Guest
from tenantfair.worker.services import executor
from tenantfair.worker.services.completer import Completer
from tenantfair.worker.services.executor import Executor
from tenantfair.worker.services.heartbeat import Heartbeat
from tenantfair.worker.services.timeouts import Timeouts
from tenantfair.worker.task_processes.attempt import ProcessAttempt
from tenantfair.worker.task_processes.pool import TaskProcess
from tests.support.factories import claimed_lease, policy_in_force, run_in
from tests.support.worker_parts import hold, run_until_idle, store, worker_context

pytestmark = pytest.mark.django_db(transaction=True)

TENANT = "a tenant's name"
WORKER = "logs"


def refuse(*_: Any, **__: Any) -> Any:
    raise RuntimeError("no")


def attempt_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    execute(claimed_lease(tenant_id=TENANT, task_path="tests.support.tasks.fail", args=[]))


def attempt_excused(monkeypatch: pytest.MonkeyPatch) -> None:
    worker_context(worker_id=WORKER).availability.excuses(
        claimed_lease(tenant_id=TENANT), 1.0, AdminShutdown()
    )


def run_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    execute(claimed_lease(tenant_id=TENANT, task_path="tests.support.tasks.fail", args=[], retry_limit=0))


def backoff_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TaskOptions, "retry_delay", refuse)
    attempt_failed(monkeypatch)


def run_taken_over(monkeypatch: pytest.MonkeyPatch) -> None:
    run_in("claimed", tenant_id=TENANT, task_path="tests.support.tasks.add", args=[1])
    run_until_idle()


def run_abandoned(monkeypatch: pytest.MonkeyPatch) -> None:
    execute(claimed_lease(tenant_id=TENANT, task_path="tests.support.tasks.nobody_has_it"))


def run_unaccounted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(errors, "record_of_bounded", refuse)
    attempt_failed(monkeypatch)


def receiver_left(monkeypatch: pytest.MonkeyPatch) -> None:
    def leave(**_: Any) -> None:
        raise SystemExit

    signals.task_started.connect(leave)
    try:
        execute(claimed_lease(tenant_id=TENANT, task_path="tests.support.tasks.add", args=[1]))
    finally:
        signals.task_started.disconnect(leave)


def outcome_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tenantfair.db.database.statement", lambda name: "SELECT 1 / 0")
    runs.finish([runs.Completed(claimed_lease(tenant_id=TENANT), 1)])


def release_withheld(monkeypatch: pytest.MonkeyPatch) -> None:
    policy_in_force(lease_recovery="manual")
    runs.finish([runs.Released(claimed_lease(tenant_id=TENANT), started=True)])


def run_poisoned(monkeypatch: pytest.MonkeyPatch) -> None:
    run_in("queued", tenant_id=TENANT, claim_attempts=5)
    run_until_idle(worker_id=WORKER)


def launch_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    launch, refusals = Executor.launch, iter([True])

    def refuse_once(self: Executor, *arguments: Any) -> None:
        if next(refusals, False):
            raise RuntimeError("can't start new thread")
        launch(self, *arguments)

    monkeypatch.setattr(Executor, "launch", refuse_once)
    run_in("queued", tenant_id=TENANT)
    run_until_idle(worker_id=WORKER)


def executor_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(executor, "execute", refuse)
    run_in("queued", tenant_id=TENANT)
    run_until_idle(worker_id=WORKER)


def run_settled(monkeypatch: pytest.MonkeyPatch) -> None:
    store(runs.Completed(claimed_lease(tenant_id=TENANT), 1))


def fence_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    """Twice: noticed when an outcome is stored, and by a heartbeat."""
    lease = claimed_lease(tenant_id=TENANT)
    Run.objects.update(claim_token=uuid4())
    store(runs.Completed(lease, 1))
    context = worker_context(worker_id=WORKER)
    hold(context, lease)
    Heartbeat(context).renew()


def run_timed_out(monkeypatch: pytest.MonkeyPatch) -> None:
    context = worker_context(worker_id=WORKER)
    Timeouts(context, Completer(context))._ask(hold(context, claimed_lease(tenant_id=TENANT)))


def run_cut_off(monkeypatch: pytest.MonkeyPatch) -> None:
    context = worker_context(worker_id=WORKER)
    Worker(worker_id=WORKER)._log_cut_off(hold(context, claimed_lease(tenant_id=TENANT)))


def task_stuck(monkeypatch: pytest.MonkeyPatch) -> None:
    context = worker_context(worker_id=WORKER, owns_process=True)
    monkeypatch.setattr(context.marks, "add", lambda *_: None)
    Timeouts(context, Completer(context))._on_stuck(hold(context, claimed_lease(tenant_id=TENANT)))


def process_damaged(monkeypatch: pytest.MonkeyPatch) -> None:
    task_stuck(monkeypatch)


def mark_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(isolating, "mark_tenant", refuse)
    worker_context(worker_id=WORKER).marks.add(claimed_lease(tenant_id=TENANT), "crashed")


def run_crashed(monkeypatch: pytest.MonkeyPatch) -> None:
    context = worker_context(worker_id=WORKER)
    process = TaskProcess("shared", launched=object(), exit_code=3)
    ProcessAttempt(hold(context, claimed_lease(tenant_id=TENANT)), context, process)._outcome_without_answer()


def isolation_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    run_in("queued", tenant_id=TENANT, task_path="tests.worker.worker_tasks.apart")
    run_until_idle(worker_id=WORKER)


def run_started(monkeypatch: pytest.MonkeyPatch) -> None:
    run_in("queued", tenant_id=TENANT, task_path="tests.support.tasks.echo")
    run_until_idle(worker_id=WORKER)


def connection_awaited(monkeypatch: pytest.MonkeyPatch) -> None:
    waiting.log_once(claimed_lease(tenant_id=TENANT), CallControl(), "default", "the server is full")


def loop_blocked(monkeypatch: pytest.MonkeyPatch) -> None:
    context = worker_context(worker_id=WORKER)
    host = Host(context.config, Spares(Turns(1)))
    host._strike(Guest(hold(context, claimed_lease(tenant_id=TENANT)), context, strikes=1), 5)
    host.close()


OCCASIONS: dict[str, Callable[[pytest.MonkeyPatch], None]] = {
    occasion.__name__: occasion
    for occasion in (
        attempt_failed,
        attempt_excused,
        backoff_failed,
        run_failed,
        run_abandoned,
        run_taken_over,
        run_unaccounted,
        receiver_left,
        outcome_refused,
        release_withheld,
        run_poisoned,
        launch_failed,
        executor_failed,
        run_started,
        run_settled,
        fence_lost,
        run_timed_out,
        run_cut_off,
        task_stuck,
        process_damaged,
        mark_failed,
        run_crashed,
        isolation_unavailable,
        connection_awaited,
        loop_blocked,
    )
}


def records_about_runs(caplog: pytest.LogCaptureFixture) -> list[Any]:
    """Every record that names a run, in its facts or in its text."""
    (run_id,) = Run.objects.values_list("run_id", flat=True)
    return [
        record
        for record in caplog.records
        if record.name.startswith("tenantfair")
        and (hasattr(record, "run_id") or str(run_id) in record.getMessage())
    ]


@pytest.mark.parametrize("shown", [True, False])
@pytest.mark.parametrize("event", OCCASIONS)
def test_a_record_about_one_run_names_its_tenant_if_and_only_if_that_is_allowed(
    event: str,
    shown: bool,
    settings: Any,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    settings.TENANTFAIR = {**settings.TENANTFAIR, "LOG_TENANTS": shown}
    policy_in_force()
    caplog.set_level(logging.DEBUG, logger="tenantfair")

    OCCASIONS[event](monkeypatch)

    found = records_about_runs(caplog)
    assert event in {record.event for record in found}
    assert {getattr(record, "tenant", None) for record in found} == {TENANT if shown else None}
    assert {(record.run_id, record.task) for record in found} == {
        (str(run.run_id), run.task_path) for run in Run.objects.all()
    }
    for record in found:
        assert (TENANT in record.getMessage()) == (shown and hasattr(record, "duration_ms"))


def test_these_are_all_events_about_one_run() -> None:
    sources = Path(tenantfair.__file__).parent.rglob("*.py")
    calls = [
        node
        for source in sources
        for node in ast.walk(ast.parse(source.read_text(encoding="utf-8")))
        if isinstance(node, ast.Call)
    ]
    written = [
        next(each.value for each in call.args if isinstance(each, ast.Constant))
        for call in calls
        if ast.unparse(call.func) == "about"
        or any("run_facts(" in ast.unparse(each) for each in call.keywords)
    ]
    assert set(written) == set(OCCASIONS)


def test_a_worker_that_loses_a_run_says_so_where_it_notices(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    fence_lost(monkeypatch)

    assert [record.event for record in records_about_runs(caplog)] == ["fence_lost"] * 2
