"""Removing a tenant in the admin: asked first, in steps, and only with its own permission."""

from __future__ import annotations

import pytest
from django.db.models.functions import Now

from tenantfair import policy, runs
from tenantfair.admin.base.links import to_object_id
from tenantfair.admin.tenants import actions
from tenantfair.models import AuditEntry, Partition, Run
from tests.support.admin_pages import act_on_tenants, messages_of, page_of, partition_url, person
from tests.support.factories import lease_of, policy_in_force, run_in

# Tenants' rows and counts are written at commit.
pytestmark = pytest.mark.django_db(transaction=True)

ACME = partition_url("acme", "remove")


@pytest.fixture
def operator():
    policy_in_force()
    return person("view_partition", "remove_tenant", name="operator")


def confirm(client, **options):
    return client.post(ACME, page_of(client.get(ACME)).fields, **options)


def tenants():
    return set(Partition.objects.values_list("scope_key", flat=True))


@pytest.mark.parametrize("tenant", ["acme", "<b>a/b_3F?", None])
def test_it_counts_first_and_then_removes_only_that_tenant(operator, tenant):
    for name in ("queued", "scheduled", "failed"):
        run_in(name, tenant_id=tenant)
    other = run_in("queued", tenant_id="globex")
    object_id = to_object_id(tenant or "")
    address = partition_url(object_id, "remove")

    assert address in page_of(operator.get(partition_url(object_id))).links
    asked = operator.get(address)
    assert "Runs to cancel 2 Running runs to wait for 0 Runs to delete 3" in page_of(asked).text
    assert b"<b>" not in asked.content
    assert Run.objects.count() == 4
    answered = operator.post(address, page_of(asked).fields, follow=True)

    assert messages_of(answered)[0].endswith("was removed.")
    assert (list(Run.objects.all()), tenants()) == ([other], {"globex"})
    assert AuditEntry.objects.get(action="remove_tenant").actor == "operator"


def stop(run):
    """Cancel a running run, and report that its task has stopped."""
    runs.cancel(run.run_id)
    runs.finish([runs.Completed(lease_of(run), None)])


def test_it_continues_after_running_work_and_after_its_limit(operator, monkeypatch):
    monkeypatch.setattr(actions, "RUNS_PER_REQUEST", 1)
    running, _ = run_in("claimed", claimed_at=Now()), run_in("queued")

    assert messages_of(confirm(operator))[0].startswith("1 run is still running.")
    assert runs.get(running.run_id).state == "claimed"
    stop(running)
    assert "Runs to delete 1" in page_of(confirm(operator)).text
    confirm(operator)

    assert tenants() == set()


def test_a_parent_is_refused(operator):
    run = run_in("queued")
    policy.configure("branch", parent="acme")

    assert "has members" in messages_of(operator.post(ACME, follow=True))[0]
    assert runs.get(run.run_id).state == "queued"


def test_it_needs_its_own_permission_and_that_to_view(operator):
    run_in("queued")
    others = person("view_partition", "override_cap", "cancel_run", "delete_partition", name="others")

    assert ACME not in page_of(others.get(partition_url("acme"))).links
    for staff in (others, person("remove_tenant")):
        assert staff.get(ACME).status_code == staff.post(ACME).status_code == 403
    assert tenants() == {"acme"}


@pytest.mark.urls("tests.admin.limited_urls")
@pytest.mark.parametrize(
    "limit",
    [
        lambda: policy.pause("acme"),
        lambda: policy.pause("acme", queue="default"),
        lambda: policy.put_override("acme", 2),
        lambda: policy.configure("acme", rate="1/m"),
    ],
)
def test_limited_staff_shed_no_limit_that_they_may_not_change(operator, limit):
    limit()
    assert ACME not in page_of(operator.get(partition_url("acme"))).links
    assert (operator.post(ACME).status_code, "acme" in tenants()) == (403, True)
    confirm(person("override_cap", "remove_tenant"))
    assert "acme" not in tenants()


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_cannot_leave_a_hidden_parent_by_a_removal(operator):
    policy.configure("acme", parent="holding")

    for client in (operator, person("override_cap", "remove_tenant")):
        assert ACME not in page_of(client.get(partition_url("acme"))).links
        assert (client.post(ACME).status_code, "acme" in tenants()) == (403, True)


@pytest.mark.urls("tests.admin.limited_urls")
def test_limited_staff_continue_the_removal_of_a_tenant_without_limits(operator):
    run = run_in("claimed", claimed_at=Now())
    assert (confirm(operator).status_code, Partition.objects.get().paused) == (200, True)
    stop(run)
    confirm(operator)
    assert not tenants()


@pytest.mark.parametrize("named", ["acme", "globex"])
def test_it_says_if_an_entry_of_the_settings_can_create_the_tenant_again(operator, settings, named):
    entry = {"task": "tests.support.tasks.echo", "every": 60, "tenant": named}
    settings.TENANTFAIR = settings.TENANTFAIR | {"PERIODIC": {"nightly": entry}}

    run_in("queued")

    assert ("PERIODIC can create it" in operator.get(ACME).text) == (named == "acme")


def hold_in_the_admin(**typed):
    act_on_tenants(person("override_cap", name="counsel"), "pause_scopes", "acme", **typed)


HOLDS = [hold_in_the_admin, lambda: hold_in_the_admin(reason="legal hold"), lambda: policy.pause("acme")]


@pytest.mark.urls("tests.admin.limited_urls")
@pytest.mark.parametrize("hold", HOLDS)
def test_limited_staff_cannot_continue_once_another_has_paused_the_tenant(operator, hold):
    run = run_in("claimed", claimed_at=Now())
    fields = page_of(confirm(operator)).fields
    hold()
    stop(run)

    assert operator.get(ACME).status_code == operator.post(ACME, fields).status_code == 403
    assert Partition.objects.get().paused


@pytest.mark.parametrize("has_begun", [False, True])
@pytest.mark.parametrize("hold", HOLDS)
def test_a_confirmation_that_is_older_than_a_pause_shows_it_and_asks_again(operator, hold, has_begun):
    run = run_in("claimed", claimed_at=Now())
    fields = page_of(confirm(operator) if has_begun else operator.get(ACME)).fields
    hold()
    stop(run)

    asked = operator.post(ACME, fields)

    assert messages_of(asked) == ["This was changed in the meantime. Confirm again."]
    assert "This tenant is paused" in page_of(asked).text
    assert (Run.objects.count(), Partition.objects.get().paused) == (1, True)
    operator.post(ACME, page_of(asked).fields)
    assert not tenants()
