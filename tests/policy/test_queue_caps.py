"""A tenant's own cap in a queue overrides that queue's entry of QUEUE_CAPS."""

import pytest

from tenantfair import policy, runs
from tenantfair.exceptions import InvalidOption
from tenantfair.models import AuditEntry, Partition, Run
from tests.policy.support import MAX, queue, started, unchanged

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def entries(settings, db):
    """Return a function that deploys other entries."""

    def deploy(**caps):
        settings.TENANTFAIR = {"QUEUE_CAPS": caps}
        policy.synchronize()

    deploy(exports=2, imports=2)
    return deploy


def exports(*tenants, count=5):
    for tenant in tenants:
        queue(tenant, count, queue_name="exports")


def waiting_export(tenant):
    return Run.objects.filter(tenant_id=tenant, claim_token=None).earliest("id").run_id


def test_an_override_holds_above_and_below_the_default():
    policy.configure("free", queue_caps={"exports": 1})
    policy.configure("pro", queue_caps={"exports": 3})
    policy.configure("importer", queue_caps={"imports": 4})
    exports("free", "pro", "importer", "other")

    assert started() == {"free": 1, "pro": 3, "importer": 2, "other": 2}
    queue("free", 4)
    assert started() == {"free": 4}


def test_the_tenants_cap_still_holds():
    policy.put_override("acme", 2)
    policy.configure("acme", queue_caps={"exports": MAX})
    exports("acme")
    assert started() == {"acme": 2}


@pytest.mark.parametrize("parent", [None, "org"])
def test_a_higher_cap_wakes_a_parked_tenant(parent):
    policy.configure("acme", parent=parent)
    exports("acme")
    assert [started(), started()] == [{"acme": 2}, {}]

    policy.configure("acme", queue_caps={"exports": 3})
    assert started() == {"acme": 1}


def test_a_lower_cap_makes_debt():
    exports("acme")
    started()
    policy.configure("acme", queue_caps={"exports": 1})

    found = policy.inspect("acme")
    assert found.queue_caps == {"exports": 1, "imports": 2}
    assert found.admitted_by_queue == {"exports": 2, "imports": 0}
    assert (found.queue_debt, found.held_by) == ({"exports": 1}, "at_cap")
    why = runs.explain(waiting_export("acme"))
    assert (why.reason, why.limited_by, why.running, why.cap) == ("at_cap", "queue", 2, 1)
    # A higher default would not help this tenant.
    assert "Raise the tenant's cap in the queue" in str(why)
    assert started() == {}


def test_in_a_group_it_limits_only_that_member():
    for member in ("a", "b"):
        policy.configure(member, parent="org")
    policy.configure("org", queue_caps={"exports": 1})
    policy.configure("a", queue_caps={"exports": 3})
    exports("org", "a", "b")
    assert started() == {"org": 1, "a": 3, "b": 2}


def test_a_new_value_replaces_all_overrides():
    policy.configure("acme", queue_caps={"exports": 3, "imports": 4})
    assert policy.configure("acme", weight=2).queue_caps == {"exports": 3, "imports": 4}
    assert policy.configure("acme", queue_caps={"exports": 1}).queue_caps == {"exports": 1}


@pytest.mark.parametrize("reset", [None, {}, {"exports": None}], ids=str)
def test_a_reset_leaves_no_option(reset):
    policy.configure("acme", queue_caps={"exports": 3})
    assert policy.list_scopes(9) == ["acme"]

    assert policy.configure("acme", queue_caps=reset).queue_caps == {}
    assert policy.list_scopes(9) == []


def test_a_queue_without_an_entry_is_refused_with_the_line_to_add():
    with unchanged(), pytest.raises(InvalidOption) as refused:
        policy.configure("acme", weight=2, queue_caps={"exports": 3, "mail": 3})

    assert str(refused.value).endswith('TENANTFAIR["QUEUE_CAPS"] = {"exports": 2, "imports": 2, "mail": 1}')


def test_an_entry_that_no_worker_has_stored_yet_is_enough(settings):
    settings.TENANTFAIR = {"QUEUE_CAPS": {"mail": 1}}
    assert policy.configure("acme", queue_caps={"mail": 3}).queue_caps == {"mail": 3}


@pytest.mark.parametrize(
    "bad",
    [
        3,
        "exports=3",
        [("exports", 3)],
        {"": 3},
        {1: 3},
        *({"exports": cap} for cap in (0, True, "3", 1.5, MAX + 1)),
    ],
    ids=repr,
)
def test_a_bad_value_is_refused(bad):
    with unchanged(), pytest.raises(InvalidOption, match="exports"):
        policy.configure("acme", queue_caps=bad)


def test_an_override_is_inactive_while_its_queue_has_no_entry(entries):
    policy.configure("acme", queue_caps={"exports": 1})
    entries(imports=2)
    exports("acme", count=3)
    assert started() == {"acme": 3}
    found = policy.inspect("acme")
    assert (found.queue_caps, found.inactive_queue_caps) == ({"imports": 2}, {"exports": 1})

    policy.configure("acme", queue_caps={"exports": 1, "imports": 3})
    with pytest.raises(InvalidOption, match="no cap to override"):
        policy.configure("acme", queue_caps={"exports": 2})

    entries(exports=9)
    exports("acme")
    assert started() == {}


def test_the_history_has_each_change_and_the_removal():
    policy.configure("acme", queue_caps={"exports": 3})
    policy.configure("acme", queue_caps={"exports": 3})
    runs.remove_tenant("acme")

    entries = AuditEntry.objects.filter(scope_key="acme", before__has_key="queue_caps").order_by("id")
    assert [(each.action, each.before["queue_caps"], each.after.get("queue_caps")) for each in entries] == [
        ("limits", None, {"exports": 3}),
        ("remove_tenant", {"exports": 3}, None),
    ]
    assert not Partition.objects.exists()
