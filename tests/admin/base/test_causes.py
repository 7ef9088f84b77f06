"""The dashboard, the lists and a tenant's page give a wait the same name, which says whose limit it is."""

import pytest
from django.utils.html import strip_tags

from tenantfair import monitoring, policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import WaitRefused
from tenantfair.models import Partition, Run
from tenantfair.monitoring import pacing
from tenantfair.policy import aside
from tenantfair.runs import watching
from tests.support.admin_pages import DASHBOARD_URL, page_of, partition_url, partitions_url, run_url
from tests.support.factories import claim, policy_in_force, worker_status
from tests.support.monitoring.figures import add_runs, ago

pytestmark = [pytest.mark.slow, pytest.mark.django_db]


@pytest.mark.parametrize(
    ("limit", "label", "is_of_one_tenant"),
    [
        (lambda: policy.put_override("acme", 1), "at its cap", True),
        (lambda: policy.put_override("org", 1), "group at its cap", True),
        (lambda: policy.configure("acme", queue_caps={"default": 1}), "at its cap in a queue", True),
        (lambda: policy.limit_queue("default", cap=1), "queue at its cap", False),
        (lambda: policy.configure("acme", rate="1/h"), "rate limited", True),
        (lambda: policy.limit_queue("default", rate="1/h"), "queue rate limited", False),
        (lambda: policy.pause("acme"), "paused", True),
        (lambda: policy.pause_queue("default"), "queue paused", False),
    ],
)
def test_every_page_names_the_same_limit(admin_client, limit, label, is_of_one_tenant):
    policy_in_force(queue_caps={"default": 5})
    worker_status(threads=20)
    policy.configure("acme", parent="org")
    limit()
    add_runs("acme", 3, wake_at=ago(60))
    claim(3)

    for url in (DASHBOARD_URL, partitions_url(), partition_url("acme")):
        assert f'">{label}</span>' in admin_client.get(url).text, url
    ((_row, cells),) = admin_client.get("/admin/tenantfair/queue/").context["rows"]
    assert strip_tags(dict(cells)["oldest wait"]).startswith("one tenant: " * is_of_one_tenant + label)


@pytest.mark.parametrize(
    ("limit", "label", "advice"),
    [
        (lambda: policy.put_override("org", 1), "group at its cap", "Raise the cap of the group's parent"),
        (
            lambda: policy.configure("acme", queue_caps={"default": 1}),
            "at its cap in a queue",
            "cap in the queue",
        ),
        (lambda: policy.limit_queue("default", cap=1), "queue at its cap", "Raise the queue's limit"),
    ],
)
def test_between_two_runs_the_cap_with_the_least_room_is_named(admin_client, limit, label, advice):
    policy_in_force(queue_caps={"default": 5})
    worker_status(threads=20)
    policy.configure("acme", parent="org", cap=2)
    limit()
    add_runs("acme", 3, wake_at=ago(60))
    # In the future, so that they have only just ended however long the test takes.
    add_runs("acme", 2, "completed", finished_at=ago(-3600))

    for url in (DASHBOARD_URL, partitions_url(), partition_url("acme")):
        assert f'">{label}</span>' in admin_client.get(url).text, url
    text = page_of(admin_client.get(partition_url("acme"))).text
    assert advice in text
    assert "Raise the tenant's cap," not in text


def start_under_a_cap_and_a_rate(*, cap=1, durations=(1,)):
    """Fill the tenant's cap and use up its group's rate. Return the first lease."""
    policy_in_force(lease_recovery="manual")
    worker_status(threads=20)
    policy.configure("acme", parent="org", cap=cap)
    policy.configure("org", rate="1/h", burst=cap)
    for seconds in durations:
        add_runs("acme", 1, "completed", last_attempted_at=ago(60 + seconds), finished_at=ago(60))
    add_runs("acme", cap + 1, wake_at=ago(60))
    leases = claim(cap).leases
    assert len(leases) == cap
    # In the future, so that the runs have only just started however long the test takes.
    Partition.objects.filter(scope_key="acme").update(updated_at=ago(-3600))
    return leases[0]


@pytest.mark.parametrize("token_age", [0, 1800])
@pytest.mark.parametrize(
    ("cap", "durations", "expected"),
    [
        (1, [1], "rate_limited"),
        (1, [3000], "rate_limited"),
        (1, [10, 10, 4000, 10], "rate_limited"),
        (1, [4000], "at_cap"),
        (1, [], "at_cap"),
        (2, [3000], "rate_limited"),
        (2, [8000], "at_cap"),
    ],
)
def test_just_after_a_start_a_rate_is_named_if_one_slot_keeps_up_with_it(cap, durations, expected, token_age):
    start_under_a_cap_and_a_rate(cap=cap, durations=durations)
    Partition.objects.filter(scope_key="org").update(bucket_empty_at=ago(token_age))

    why = pacing.explain_tenant("acme", using="default")

    details = {"at_cap": ("tenant", cap, None), "rate_limited": ("parent", None, "org")}[expected]
    assert (why.reason, why.limited_by, why.cap, why.parent) == (expected, *details)
    assert [wait.shown.cause for wait in monitoring.read().waits()] == [expected]


def test_a_rate_never_hides_a_full_cap_from_monitoring(admin_client):
    start_under_a_cap_and_a_rate()

    assert [(wait.cause, wait.limited_by) for wait in monitoring.read().waits()] == [("at_cap", "tenant")]
    for url in (DASHBOARD_URL, partitions_url(), partition_url("acme")):
        assert '">group rate limited</span>' in admin_client.get(url).text, url


def test_short_runs_of_long_ago_do_not_make_a_rate_the_cause():
    start_under_a_cap_and_a_rate()
    Run.objects.filter(status="completed").update(last_attempted_at=ago(7201), finished_at=ago(7200))

    assert pacing.explain_tenant("acme", using="default").reason == "at_cap"


def test_a_rate_does_not_hide_a_cap_that_stays_full(admin_client):
    start_under_a_cap_and_a_rate()
    Partition.objects.filter(scope_key="acme").update(updated_at=ago(60))

    for url in (DASHBOARD_URL, partitions_url(), partition_url("acme")):
        assert '">at its cap</span>' in admin_client.get(url).text, url
    assert pacing.explain_tenant("acme", using="default").reason == "at_cap"


def test_a_rate_does_not_hide_a_cap_with_one_slot_that_still_works():
    working = start_under_a_cap_and_a_rate(cap=10, durations=[4000])
    Run.objects.exclude(claim_token=None).exclude(run_id=working.run_id).update(claimed_at=ago(1800))
    Run.objects.filter(claim_token=None, finished_at=None).update(wake_at=ago(7200))

    assert [wait.cause for wait in monitoring.read().waits()] == ["at_cap"]
    assert pacing.explain_tenant("acme", using="default").advice.startswith("An expired lease keeps a slot.")


def test_a_rate_does_not_hide_a_wait_that_can_never_end():
    lease = start_under_a_cap_and_a_rate()
    waiting = Run.objects.get(claim_token=None, finished_at=None).run_id

    with pytest.raises(WaitRefused, match="the only slots"):
        watching.require_room_beside(lease, waiting, "default", is_alone=False)


def test_a_rate_does_not_hide_a_lease_that_must_be_reaped():
    start_under_a_cap_and_a_rate()
    Run.objects.exclude(claim_token=None).update(claimed_at=ago(1800))
    waiting = Run.objects.get(claim_token=None, finished_at=None).run_id

    assert runs.explain(waiting).advice.startswith("An expired lease keeps a slot.")


def test_a_parent_has_no_cause_because_its_member_is_paused(admin_client):
    policy_in_force()
    policy.configure("acme", parent="org")
    policy.pause("acme")
    add_runs("acme", wake_at=ago(60))

    for url in (partitions_url("?q=org"), partition_url("org")):
        assert '">paused</span>' not in admin_client.get(url).text, url


def test_a_tenant_that_only_a_paused_task_holds_back_is_among_the_longest_waits(admin_client):
    policy_in_force()
    add_runs("acme", 2, wake_at=ago(60))
    policy.pause_task(Run.objects.first().task_path)
    aside.finish(aside.set_aside(Database("default")))

    assert "acme task paused - 0 2 held by a paused task" in page_of(admin_client.get(DASHBOARD_URL)).text


@pytest.mark.parametrize("limit", ["acme", "org", "queue"])
def test_a_run_behind_a_lease_that_nobody_recovers_is_told_to_reap_it(limit):
    policy_in_force(lease_recovery="manual")
    policy.configure("acme", parent="org")
    policy.limit_queue("default", cap=1) if limit == "queue" else policy.put_override(limit, 1)
    add_runs("acme", 2, wake_at=ago(60))
    claim(1)
    waiting = Run.objects.get(claim_token=None).run_id
    assert "wait" in runs.explain(waiting).advice

    Run.objects.exclude(claim_token=None).update(claimed_at=ago(3600))

    assert runs.explain(waiting).advice.startswith("An expired lease keeps a slot.")


def test_a_cancelled_task_that_still_executes_shows_wherever_it_is_in_the_way(admin_client):
    policy_in_force()
    policy.put_override("acme", 1)
    add_runs("acme", 2, wake_at=ago(60))
    claim(1)
    cancelled, waiting = Run.objects.exclude(claim_token=None).get(), Run.objects.get(claim_token=None)
    worker = worker_status(worker_id=cancelled.claimed_by, run_ids=[str(cancelled.run_id)])
    runs.cancel(cancelled.run_id)

    own, behind, of_worker = (
        page_of(admin_client.get(url))
        for url in (
            run_url(cancelled.pk),
            run_url(waiting.pk),
            f"/admin/tenantfair/workerstatus/{worker.pk}/change/",
        )
    )
    version = {"expected_version": Partition.objects.get().partition_version}
    removal = page_of(admin_client.post(partition_url("acme", "remove"), version))

    assert "was asked to stop, and is still executing" in own.text
    assert f"have yet to stop: {cancelled.run_id}." in behind.text
    assert "yet to stop" in of_worker.text
    assert run_url(cancelled.pk) in set(behind.links) & set(of_worker.links)
    assert "Cancelled tasks have yet to stop." in removal.text


def test_between_two_of_its_own_runs_a_parent_is_named_as_the_owner_of_its_cap(admin_client):
    policy_in_force()
    worker_status(threads=20)
    policy.configure("acme", parent="org")
    policy.put_override("org", 1)
    add_runs("org", 3, wake_at=ago(60))
    add_runs("org", 1, "completed", finished_at=ago(-3600))

    response = admin_client.get(partition_url("org"))

    why = response.context["explanation"]
    assert (why.reason, why.limited_by, why.parent) == ("at_cap", "parent", "org")
    assert "that you cannot see" not in response.text
