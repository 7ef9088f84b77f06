"""The effective caps and the counts of scopes."""

from __future__ import annotations

import uuid
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext
from django.utils import timezone

from tenantfair import policy
from tenantfair.conf import get_settings
from tenantfair.exceptions import (
    InactiveEngine,
    NotInitialized,
)
from tenantfair.models import Partition, Run, Schedule
from tenantfair.policy.boot import adopt_settings
from tenantfair.sql import load
from tests.policy.support import FUTURE, PAST, claimed, make_run, queue, started, unchanged

pytestmark = pytest.mark.django_db


def test_inspect_counts_each_admission_state_and_nothing_else(initialised: None) -> None:
    policy.put_override("acme", 1)
    make_run("acme")
    make_run("acme", wake_at=PAST, tenant_admitted_at=PAST)
    make_run("acme", **claimed())
    make_run("acme", wake_at=FUTURE)
    make_run("acme", status="waiting")
    make_run("acme", poisoned_at=PAST, poison_reason="max_claim_attempts_exceeded")
    for status in ("completed", "failed", "cancelled"):
        make_run("acme", status=status, finished_at=PAST)
    make_run("other")

    found = policy.inspect("acme")

    assert (found.queued, found.admitted_ready, found.admitted_claimed, found.debt) == (1, 1, 1, 1)
    assert (found.cap, found.source, found.default_version, found.override_version) == (1, "override", 1, 1)
    assert (found.unfinished, found.admission_epoch, found.mode) == (6, 0, "tenant_fair")
    assert found.ring_position == Schedule.objects.get(partition="acme").ring_position


def test_a_claim_without_a_marker_is_not_admitted(initialised: None) -> None:
    make_run("acme", claim_token=uuid.uuid4())

    assert policy.inspect("acme").admitted_claimed == 0


def test_debt_includes_admitted_runs_that_are_not_due_yet(initialised: None) -> None:
    policy.put_override("acme", 1)
    make_run("acme", wake_at=FUTURE, tenant_admitted_at=PAST)
    make_run("acme", wake_at=FUTURE, tenant_admitted_at=PAST)

    found = policy.inspect("acme")

    assert (found.admitted_ready, found.debt) == (0, 1)


def test_the_oldest_due_wait_is_that_of_the_longest_waiting_unclaimed_run(initialised: None) -> None:
    make_run("acme", wake_at=datetime(2021, 1, 1, tzinfo=UTC))
    make_run("acme", wake_at=PAST, tenant_admitted_at=PAST)
    make_run("acme", **claimed(claimed_at=datetime(2019, 1, 1, tzinfo=UTC)))
    with connection.cursor() as cursor:
        cursor.execute("SELECT statement_timestamp() - %s::timestamptz", [PAST])
        (expected,) = cursor.fetchone()

    wait = policy.inspect("acme").oldest_due_wait

    assert wait is not None
    assert timedelta() <= wait - expected < timedelta(minutes=5)
    assert policy.inspect("idle").oldest_due_wait is None


def test_an_unknown_scope_reads_as_zeros_and_is_not_created(initialised: None) -> None:
    with unchanged():
        found = policy.inspect("nobody")

    assert (found.cap, found.source, found.override_version, found.unfinished) == (100, "default", 0, 0)
    assert (found.queued, found.admitted_ready, found.admitted_claimed, found.debt) == (0, 0, 0, 0)
    assert (found.ring_position, found.admission_epoch) == (None, 0)


def test_inspect_of_none_is_the_tenantless_scope(initialised: None) -> None:
    make_run(None)

    assert policy.inspect(None).queued == 1
    assert policy.inspect(None).scope_key == ""


def test_inspect_with_the_settings_of_fifo_says_not_initialised(settings) -> None:
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    with pytest.raises(NotInitialized):
        policy.inspect("acme")


def test_inspect_in_a_legacy_domain_says_so() -> None:
    adopt_settings("default", replace(get_settings(), engine="legacy"))
    policy.put_default(3)

    with pytest.raises(InactiveEngine) as caught:
        policy.inspect("acme")

    assert caught.value.mode == "legacy"
    assert policy.inspect_many(["acme"])["acme"].mode == "legacy"


def test_inspect_many_answers_before_the_first_boot() -> None:
    make_run("acme")

    found = policy.inspect_many(["acme"])["acme"]

    assert (found.cap, found.queued, found.debt, found.unfinished) == (None, 1, 0, 1)


@pytest.mark.django_db(transaction=True)
def test_inspect_many_reads_any_number_of_scopes_in_one_statement(initialised: None) -> None:
    scope_keys = [f"tenant-{number}" for number in range(200)]
    make_run("tenant-7")

    with CaptureQueriesContext(connection) as queries:
        found = policy.inspect_many([*scope_keys, "tenant-7"])

    assert len(queries) == 1
    assert list(found) == scope_keys
    assert [key for key, one in found.items() if one.queued] == ["tenant-7"]
    assert policy.inspect_many([]) == {}


@pytest.mark.django_db(transaction=True)
def test_inspect_inside_a_transaction_sees_what_it_has_enqueued(initialised: None) -> None:
    with transaction.atomic():
        make_run("acme")
        first = policy.inspect("acme")
        make_run("acme")
        second = policy.inspect("acme")

    assert (first.unfinished, first.queued) == (1, 1)
    assert (second.unfinished, second.queued) == (2, 2)
    assert policy.inspect("acme").unfinished == 2


@pytest.mark.django_db(transaction=True)
def test_inspect_reads_no_finished_run(initialised: None) -> None:
    with connection.cursor() as cursor:
        # The dead entries of earlier tests would make the indexes look costly.
        cursor.execute("REINDEX TABLE tenantfair_run")
        cursor.execute(
            "INSERT INTO tenantfair_run (tenant_id, task_path, status, finished_at)"
            " SELECT 'acme', 't.t', 'completed', now() FROM generate_series(1, 3000)"
        )
    for _ in range(5):
        make_run("acme")
    make_run("acme", **claimed())
    with connection.cursor() as cursor:
        cursor.execute("ANALYZE tenantfair_run")
        statement = load("inspect_scopes")
        cursor.execute(
            f"EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF) {statement}",
            {"scope_keys": ["acme"], "count_limit": None},
        )
        plan = "\n".join(line for (line,) in cursor.fetchall())

    assert "Seq Scan on tenantfair_run" not in plan
    for index in ("tenantfair_run_queued", "tenantfair_run_ready", "tenantfair_run_claimed"):
        assert index in plan
    assert "Rows Removed by Filter" not in plan


def test_the_listed_scopes_are_those_at_work_and_those_with_an_override_in_ring_order(
    initialised: None,
) -> None:
    policy.put_override("late", 5)
    make_run("busy")
    policy.inspect("busy")
    policy.put_override("reset", 5)
    policy.reset_override("reset")
    make_run("done", status="completed", finished_at=PAST)
    Partition.objects.create(scope_key="idle")

    assert policy.list_scopes(10) == ["late", "busy"]
    assert policy.list_scopes(1) == ["late"]


def test_inspect_says_which_limit_holds_work_back_and_until_when(initialised):
    policy.configure("slow", rate="1/h", burst=2)
    policy.put_override("full", 1)
    queue("slow", 3)
    queue("full", 2)
    queue("later", wake_at=timezone.now() + timedelta(days=1))
    assert started() == {"slow": 2, "full": 1}
    queue("free")
    found = policy.inspect_many(["slow", "full", "later", "free", "unknown"], count_limit=5)
    assert {key: (one.held_by, one.held_until is not None, one.parked) for key, one in found.items()} == {
        "slow": ("rate_limited", True, True),
        "full": ("at_cap", False, True),
        "later": (None, False, True),
        "free": (None, False, False),
        "unknown": (None, False, False),
    }
    first = Run.objects.filter(tenant_id="slow", claimed_at__isnull=False)[0].claimed_at
    assert found["slow"].held_until == first + timedelta(hours=1)


def test_scopes_with_any_option_are_listed(initialised):
    for tenant, options in {"w": {"weight": 2}, "r": {"rate": "1/s"}, "b": {"burst": 2}, "no": {}}.items():
        policy.configure(tenant, **options)
    policy.pause("p")
    policy.configure("m", parent="org")
    assert policy.list_scopes(10) == ["w", "r", "b", "p", "m", "org"]
