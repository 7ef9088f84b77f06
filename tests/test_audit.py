"""Every change of a limit is recorded once, with its actor and the values before and after."""

from functools import partial

import pytest
from django.core.management import CommandError, call_command
from django.db import connection, transaction

from tenantfair import audit, policy
from tenantfair.exceptions import InvalidOption, StaleVersion
from tenantfair.models import AuditEntry, Partition
from tests.support.factories import claim, policy_in_force, run_in

pytestmark = pytest.mark.django_db


@pytest.fixture(autouse=True)
def empty_history(db):
    policy_in_force(max_active=4)
    AuditEntry.objects.all().delete()


def history(*fields):
    return list(AuditEntry.objects.order_by("at").values_list(*fields))


def role():
    return f"role:{connection.settings_dict['USER']}"


@pytest.mark.parametrize(
    ("write", "scope_key", "before", "after"),
    [
        (partial(policy.put_default, 9), None, {"max_active": 4}, {"max_active": 9}),
        (partial(policy.put_scan_budget, 64), None, {"scan_budget": 32}, {"scan_budget": 64}),
        (policy.pause_domain, None, {"paused": False}, {"paused": True}),
        (partial(policy.put_override, "a", 2), "a", {"max_active": None}, {"max_active": 2}),
        (partial(policy.put_override, None, 2), "", {"max_active": None}, {"max_active": 2}),
        (partial(policy.pause, "a"), "a", {"paused": False}, {"paused": True}),
        (
            partial(policy.configure, "a", weight=3, rate="5/s"),
            "a",
            {"weight": 1, "rate": None},
            {"weight": 3, "rate": "5/s"},
        ),
    ],
)
def test_a_change_is_recorded_once(write, scope_key, before, after):
    with audit.acting_as("billing"):
        write()
        write()

    assert history("actor", "scope_key", "before", "after") == [("billing", scope_key, before, after)]


def test_a_repeated_pause_of_a_queue_has_an_entry_of_its_own():
    with audit.acting_as("billing"):
        policy.pause_queue("mail")
        policy.pause_queue("mail")
        policy.put_default(9)

    assert history("actor", "action", "after") == [
        ("billing", "policy", {"paused_queues": ["mail"]}),
        ("billing", "pause_again", {"queue": "mail"}),
        ("billing", "policy", {"max_active": 9}),
    ]


def test_the_actor_ends_with_its_block_also_inside_a_transaction():
    with audit.acting_as("billing"):
        policy.put_override("a", 2)
    policy.reset_override("a")
    Partition.objects.update(weight=5)

    assert history("actor") == [("billing",), (role(),), (role(),)]


def test_an_inner_block_gives_the_actor_back_to_the_outer():
    with audit.acting_as("outer"), audit.attributed("default"):
        with audit.acting_as("inner"):
            policy.put_override("a", 2)
        Partition.objects.update(weight=5)

    assert history("actor") == [("inner",), ("outer",)]


def test_a_change_that_fails_or_is_rolled_back_leaves_no_entry():
    with pytest.raises(StaleVersion):
        policy.put_default(9, expected_version=77)
    with transaction.atomic():
        policy.put_override("a", 2)
        transaction.set_rollback(True)

    assert history("action") == []


def test_enqueues_and_claims_are_not_recorded():
    run_in("queued", tenant_id="new")

    assert len(claim().leases) == 1
    assert history("action") == []


def test_changed_settings_are_recorded_as_such(settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "LEASE_SECONDS": 90}
    policy.synchronize()

    ((actor, after),) = history("actor", "after")
    assert (actor, after["lease_seconds"]) == ("settings", 90)


def test_a_command_names_its_actor_or_the_systems_user(monkeypatch):
    monkeypatch.setenv("LOGNAME", "deploy")
    call_command("tenantfair_caps", "set", "a", "2")
    call_command("tenantfair_caps", "set", "a", "3", "--actor", "on call")
    with pytest.raises(CommandError) as refused:
        call_command("tenantfair_caps", "set", "a", "4", "--actor", " ")

    assert refused.value.returncode == 2
    assert history("actor") == [("shell:deploy",), ("on call",)]


@pytest.mark.parametrize("actor", ["", " ", "a\0", "a\nb", "\ud800", "a" * 256, None, 7], ids=ascii)
def test_what_cannot_name_an_actor_is_refused(actor):
    with pytest.raises(InvalidOption), audit.acting_as(actor):
        pass
