"""`drain()` runs what is due, within a test's transaction or outside of one."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest
from django.db import connection, transaction
from django.test import TestCase

from tenantfair import policy, runs
from tenantfair.backend import for_tenant
from tenantfair.compat import signals, task
from tenantfair.exceptions import ConfigurationError, InvalidRun
from tenantfair.models import Run
from tenantfair.runs import Abandoned, Completed, Failed, Retry, Waiting
from tenantfair.testing import RetriesExhausted, assert_enqueued, assert_not_enqueued, drain
from tests.support import tasks


@task
def use_up(items: list[int], options: dict[str, str]) -> None:
    items.clear()
    options.clear()


def enqueue(task: Any, *args: Any, tenant: str = "acme", **options: Any) -> Any:
    return runs.enqueue(task, args=args, tenant_id=tenant, **options)


class InATestCase(TestCase):
    """As a host writes its tests."""

    def test_runs_what_was_enqueued_in_the_tests_transaction(self) -> None:
        result = for_tenant(tasks.add, "acme").enqueue(1, right=2)

        assert [type(outcome) for outcome in drain()] == [Completed]

        result.refresh()
        assert (result.return_value, result.attempts) == (3, 1)
        assert drain() == []

    def test_an_outcome_has_the_arguments_as_they_were_enqueued(self) -> None:
        enqueue(use_up, [1, 2], kwargs={"options": {"mode": "fast"}})

        [outcome] = drain(raise_errors=True)

        assert (outcome.lease.args, outcome.lease.kwargs) == ([[1, 2]], {"options": {"mode": "fast"}})

    def test_arguments_that_do_not_fit_fail_at_once(self) -> None:
        enqueue(tasks.add, 1, kwargs={"language": "en"})
        enqueue(tasks.decorated, "given", kwargs={"language": "en"})

        assert [type(outcome) for outcome in drain()] == [Failed, Failed]

    def test_runs_only_the_queues_that_it_is_given(self) -> None:
        with self.settings(
            TASKS={"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": []}}
        ):
            other, mail = enqueue(tasks.add, 1), enqueue(tasks.add, 1, queue_name="mail")

            assert [outcome.lease.run_id for outcome in drain(queues=iter(["mail"]))] == [mail]
            assert [outcome.lease.run_id for outcome in drain()] == [other]

    @pytest.mark.slow
    def test_goes_on_after_calls_that_only_park_tenants(self) -> None:
        policy.synchronize()
        for number in range(70):
            runs.cancel(enqueue(tasks.add, 1, tenant=f"idle {number}"))
            enqueue(tasks.add, 1, tenant=f"idle {number}", run_after=timedelta(hours=1))
        last = enqueue(tasks.add, 1, tenant="last")

        assert [outcome.lease.run_id for outcome in drain()] == [last]

    def test_durable_blocks_work_in_tasks(self) -> None:
        for_tenant(tasks.in_a_durable_block, "acme").enqueue()

        assert [type(outcome) for outcome in drain()] == [Completed]

    def test_leaves_the_transaction_open(self) -> None:
        enqueue(tasks.add, 1)
        drain()

        assert connection.in_atomic_block
        assert connection.connection is not None


@pytest.mark.django_db
class TestDrain:
    def test_it_goes_on_until_nothing_is_due(self) -> None:
        enqueue(tasks.three_steps)
        enqueue(tasks.fail, retry_limit=0)
        enqueue(tasks.add, 1, run_after=timedelta(hours=1))

        outcomes = drain()

        assert sorted(type(outcome).__name__ for outcome in outcomes) == [
            "Completed",
            "RetriesExhausted",
            "Snoozed",
            "Yielded",
        ]
        assert sorted(Run.objects.values_list("status", flat=True)) == ["completed", "failed", "running"]

    def test_a_retry_is_never_due_again_by_chance(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr("tenantfair.runs.outcomes.jittered", lambda *_, **__: 0)
        run_id = enqueue(tasks.fail)

        assert [type(outcome) for outcome in drain()] == [Retry]
        assert runs.get(run_id).state == "scheduled"

    def test_runs_that_tasks_enqueue_are_run_for_the_same_tenant(self) -> None:
        enqueue(tasks.enqueue_another)
        enqueue(tasks.enqueue_another, "other")

        assert len(drain()) == 4
        assert sorted(
            Run.objects.filter(task_path=tasks.echo.module_path).values_list("tenant_id", flat=True)
        ) == [
            "acme",
            "other",
        ]

    def test_a_signal_wakes_what_waits(self) -> None:
        run_id = enqueue(tasks.approval)
        assert [type(outcome) for outcome in drain()] == [Waiting]
        assert runs.get(run_id).state == "waiting"

        runs.signal(run_id, {"by": "someone"})

        assert [type(outcome) for outcome in drain()] == [Completed]
        assert runs.get(run_id).result == ["asked", [{"by": "someone"}]]

    def test_a_signal_before_the_wait_is_not_lost(self) -> None:
        run_id = enqueue(tasks.approval)
        runs.signal(run_id, 1)

        assert [type(outcome) for outcome in drain()] == [Completed]
        assert runs.get(run_id).result == [None, [1]]

    def test_every_tenant_is_served_on_a_ring_of_many_scopes_without_work(self) -> None:
        for number in range(70):
            enqueue(tasks.add, 1, tenant=f"dormant-{number}", run_after=timedelta(hours=1))
        enqueue(tasks.add, 1, tenant="last")

        assert [outcome.lease.tenant_id for outcome in drain()] == ["last"]

    def test_the_cap_of_the_tenant_holds(self) -> None:
        policy.synchronize()
        policy.put_override("acme", 1)
        for _ in range(3):
            enqueue(tasks.add, 1)

        assert len(drain()) == 3

    @pytest.mark.parametrize("task", [tasks.break_the_transaction, tasks.break_a_constraint])
    def test_a_task_that_breaks_the_transaction_leaves_the_test_usable(self, task: Any) -> None:
        run_id = enqueue(task, retry_limit=0)
        enqueue(tasks.add, 1)

        assert [type(outcome) for outcome in drain()] == [RetriesExhausted, Completed]
        assert runs.get(run_id).state == "failed"

    def test_a_coroutine_sees_what_the_test_wrote(self) -> None:
        enqueue(tasks.count_runs_async)

        (outcome,) = drain()

        assert outcome.result == 1

    def test_what_never_ends_is_an_error(self) -> None:
        enqueue(tasks.for_ever)

        with pytest.raises(RuntimeError, match="for_ever"):
            drain(limit=5)

    @pytest.mark.usefixtures("long_backoffs")
    def test_every_kind_of_bad_run_gets_its_own_outcome(self) -> None:
        bad = [enqueue(tasks.add, 1) for _ in range(3)]
        Run.objects.filter(run_id=bad[0]).update(task_path="tests.support.tasks.gone")
        Run.objects.filter(run_id=bad[1]).update(args={"left": 1})
        Run.objects.filter(run_id=bad[2]).update(kwargs=[1])
        good = [enqueue(tasks.add, number) for number in range(3)]

        outcomes = drain()

        assert [type(outcome) for outcome in outcomes] == [
            Abandoned,
            Failed,
            Failed,
            Completed,
            Completed,
            Completed,
        ]
        assert [runs.get(run_id).state for run_id in bad + good] == ["scheduled", "failed", "failed"] + [
            "completed"
        ] * 3
        assert (runs.get(bad[0]).claim_attempts, runs.get(bad[0]).claim_abandons) == (0, 1)


@pytest.mark.django_db(transaction=True)
def test_outside_a_transaction_everything_commits() -> None:
    run_id = enqueue(tasks.add, 1)

    drain()

    assert not transaction.get_connection().in_atomic_block
    assert runs.get(run_id).state == "completed"


@pytest.mark.django_db
class TestNothingPassesWrongly:
    def test_the_last_failure_is_a_failed_and_still_a_retry(self) -> None:
        enqueue(tasks.fail, retry_limit=1)

        first, last = drain(now="1m")

        assert not isinstance(first, Failed)
        assert isinstance(last, Failed)
        assert isinstance(last, Retry)
        assert last.error["exception_class_path"] == first.error["exception_class_path"]

    @pytest.mark.parametrize("task", [tasks.add, None])
    @pytest.mark.parametrize(
        "backend",
        ["tenantfair.immediate.ImmediateBackend", f"{signals.__package__}.backends.dummy.DummyBackend"],
    )
    def test_a_backend_that_stores_nothing_proves_no_absence(self, settings, backend, task) -> None:
        settings.TASKS = {"default": {"BACKEND": backend}}
        tasks.add.using(tenant="acme").enqueue(1)

        with pytest.raises(ConfigurationError, match="TenantFairBackend"):
            assert_not_enqueued(task)

        stored = runs.enqueue(tasks.add, args=[2], tenant_id="acme")
        assert assert_enqueued(task, args=[2])[0].run_id == stored

    @pytest.mark.parametrize("filters", [{"args": 1}, {"args": "acme"}, {"kwargs": [1]}])
    def test_a_filter_that_can_match_nothing_is_refused(self, filters) -> None:
        with pytest.raises(InvalidRun):
            assert_not_enqueued(tasks.add, **filters)
