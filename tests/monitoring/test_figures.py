"""The totals, waits and rankings of a small domain are exact, without any survey."""

from datetime import timedelta

import pytest
from django.db.models.functions import Now

from tenantfair import monitoring, policy
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Partition
from tenantfair.monitoring import Count, loads
from tests.support.factories import claim, policy_in_force, run_in
from tests.support.monitoring.figures import add_runs, ago, waits_by_cause
from tests.support.monitoring.worker_rows import report_worker

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def fair(db):
    policy_in_force()


def test_an_empty_domain_has_zeros_and_no_waits():
    totals = monitoring.totals()

    assert (totals.tenants, totals.due, totals.failed, totals.live_workers) == (*[Count(0)] * 3, 0)
    assert totals.last_start is None
    assert monitoring.worst_waits() == {}
    assert monitoring.rank("wait") == []


def test_each_run_and_worker_is_counted_once():
    for number, state in enumerate(("queued", "scheduled", "waiting", "poisoned", "failed", "claimed"), 1):
        add_runs("acme", number, state)
    add_runs("done", 1, "completed")
    run_in("ready", tenant_id=None)
    started = ago(5)
    run_in("claimed", claimed_at=ago(1), last_attempted_at=started)
    report_worker(busy=3, is_listening=True)
    report_worker(is_listening=False, is_draining=True)
    report_worker()
    report_worker(busy=4, is_listening=True, seen_at=Now() - timedelta(hours=1))

    assert monitoring.totals() == monitoring.Totals(
        tenants=Count(2),
        due=Count(2),
        scheduled=Count(2),
        waiting=Count(3),
        poisoned=Count(4),
        failed=Count(5),
        expired_leases=Count(6),
        running=Count(1),
        live_workers=3,
        threads=12,
        busy_threads=3,
        listeners_up=1,
        listeners_down=1,
        last_start=started,
        is_paused=False,
        surveyed_at=None,
    )


@pytest.mark.slow
def test_a_flood_is_counted_exactly_without_reading_it():
    add_runs("flood", 1500)
    add_runs("flood", 3, "scheduled")
    add_runs("quiet", 2)

    assert monitoring.totals().due == Count(1502)
    assert [(row.scope_key, row.backlog) for row in monitoring.rank("backlog")] == [
        ("flood", Count(1500)),
        ("quiet", Count(2)),
    ]


@pytest.mark.slow
def test_a_count_that_was_cut_short_says_so():
    add_runs("flood", 1100)
    add_runs("flood", 600, "scheduled")

    totals = monitoring.totals()

    assert (totals.due, str(totals.due), totals.scheduled) == (Count(1000, "at_least"), "1000+", Count(600))
    assert monitoring.rank("backlog")[0].backlog == Count(500, "at_least")


def test_each_cause_has_its_longest_wait():
    report_worker(queues=["default"])
    report_worker(queues=["reports"], busy=4)
    policy.put_override("capped", 1)
    policy.configure("limited", rate="1/h")
    add_runs("capped", 2, wake_at=ago(600))
    add_runs("limited", 2, wake_at=ago(1200))
    assert len(claim(2).leases) == 2
    policy.pause("paused")
    add_runs("paused", wake_at=ago(1800))
    add_runs("both", wake_at=ago(2400), queue_name="mail")
    add_runs("both", wake_at=ago(3000), queue_name="reports")
    add_runs("next", wake_at=ago(3600))
    add_runs("later", wake_at=ago(60))

    assert waits_by_cause() == {
        "paused": ("paused", 30),
        "at_cap": ("capped", 10),
        "rate_limited": ("limited", 20),
        "no_worker": ("both", 40),
        "workers_full": ("both", 50),
        "awaiting_turn": ("next", 60),
    }
    [row] = monitoring.rank("wait", cause="no_worker")
    assert (row.scope_key, row.cause, row.wait // timedelta(minutes=1)) == ("both", "no_worker", 40)


@pytest.mark.parametrize(
    ("rate", "busy", "token_age", "cause"),
    [
        ("1/h", 0, 30, "rate_limited"),
        ("1/h", 4, 30, "rate_limited"),
        ("1/s", 0, 30, "rate_limited"),
        ("1/s", 4, 30, "workers_full"),
        ("1/h", 0, 900, "awaiting_turn"),
    ],
)
def test_a_rate_stays_the_cause_while_its_token_is_fresh(monkeypatch, rate, busy, token_age, cause):
    monkeypatch.setattr(loads, "_BETWEEN_RUNS", timedelta(minutes=10))
    report_worker(busy=busy)
    policy.configure("limited", rate=rate, burst=1)
    add_runs("limited", wake_at=ago(7200))
    token = Partition.objects.get(pk="limited").rate_micros / 1e6
    Partition.objects.update(bucket_empty_at=ago(token + token_age))

    assert list(monitoring.worst_waits()) == [cause]


@pytest.mark.parametrize(
    ("cap", "busy", "cause"), [(2, 0, "at_cap"), (3, 0, "awaiting_turn"), (2, 4, "workers_full")]
)
def test_a_cap_stays_the_cause_only_if_the_tenant_had_reached_it(cap, busy, cause):
    report_worker(busy=busy)
    policy.put_override("acme", cap)
    add_runs("acme", 1, "claimed", claimed_at=ago(-600))
    add_runs("acme", 1, "completed", finished_at=ago(-600))
    add_runs("acme", wake_at=ago(60))

    assert list(monitoring.worst_waits()) == [cause]


def test_a_future_run_never_moves_a_wait():
    policy.pause("paused")
    add_runs("acme", wake_at=ago(120))
    before = waits_by_cause()

    for tenant in ("acme", "paused", "other"):
        add_runs(tenant, 2, "scheduled")
        run_in("ready", tenant_id=tenant, wake_at=ago(-3600))

    assert waits_by_cause() == before == {"no_worker": ("acme", 2)}


def test_a_parent_has_its_own_wait_and_a_member_the_limits_of_its_group():
    policy.configure("child", parent="parent")
    policy.pause("parent")
    add_runs("child", wake_at=ago(600))
    add_runs("parent", wake_at=ago(60))

    rows = monitoring.rank("wait")

    assert [(row.scope_key, row.cause, row.wait // timedelta(minutes=1)) for row in rows] == [
        ("child", "paused", 10),
        ("parent", "paused", 1),
    ]


def test_no_limit_is_a_cause_under_the_legacy_engine():
    policy_in_force(admission_mode="legacy", max_active=1)
    run_in("claimed", claimed_at=ago(1))
    add_runs("acme", wake_at=ago(60))

    assert waits_by_cause() == {"no_worker": ("acme", 1)}


@pytest.fixture
def three_tenants():
    for tenant, wait, backlog, running in (("a", 60, 3, 1), ("b", 180, 1, 0), ("c", 120, 2, 3)):
        add_runs(tenant, backlog, wake_at=ago(wait))
        add_runs(tenant, running, "claimed", claimed_at=ago(1))
    policy.put_override("idle", 1)


@pytest.mark.parametrize(("by", "order"), [("wait", "bca"), ("backlog", "acb"), ("running", "ca")])
def test_tenants_are_ranked_and_ordered_by_each_measure(three_tenants, by, order):
    assert [row.scope_key for row in monitoring.rank(by)] == [*order]
    assert [row.scope_key for row in monitoring.rank(by, limit=1)] == [order[0]]

    ordered = [each.pk for each in monitoring.order_tenants(Partition.objects.all(), by)]
    rising = [each.pk for each in monitoring.order_tenants(Partition.objects.all(), by, descending=False)]

    assert (ordered[: len(order)], rising[-len(order) :]) == ([*order], [*reversed(order)])
    assert sorted(ordered) == sorted(rising) == ["a", "b", "c", "idle"]


def test_tenants_are_ordered_when_none_has_work():
    policy.put_override("idle", 1)

    assert [each.pk for each in monitoring.order_tenants(Partition.objects.all(), "wait")] == ["idle"]


def test_a_ranking_among_some_tenants_tells_nothing_of_the_others(three_tenants):
    some = Partition.objects.filter(pk__in=["a", "b"])

    assert [(row.scope_key, row.share) for row in monitoring.rank("running")] == [("c", 0.75), ("a", 0.25)]
    assert [(row.scope_key, row.share) for row in monitoring.rank("running", among=some)] == [("a", 1)]
    with pytest.raises(InvalidOption, match="whole domain"):
        _ = monitoring.read(among=some).totals


def test_runs_of_the_callers_open_transaction_are_seen():
    run_in("queued", tenant_id="new")

    assert [row.scope_key for row in monitoring.rank("backlog")] == ["new"]


@pytest.mark.parametrize("wrong", [{"by": "size"}, {"cause": "tired"}, {"limit": -1}, {"limit": "3"}])
def test_wrong_arguments_are_refused(wrong):
    with pytest.raises(InvalidOption, match=next(iter(wrong))):
        monitoring.rank(**{"by": "wait"} | wrong)
