"""The table of a tenant's options agrees with the lists that cannot be derived from it."""

import inspect
from dataclasses import fields

import pytest

from tenantfair import policy
from tenantfair.models import Partition
from tenantfair.policy.options import CONFIGURABLE, CONFIGURED, NO_LIMITS, OPTIONS

pytestmark = pytest.mark.django_db


def test_the_public_records_and_configure_have_every_option():
    names = {option.name for option in OPTIONS}
    assert {field.name for field in fields(policy.TenantOptions)} == names | {
        "scope_key",
        "version",
        "paused_until",
        "queue_pauses",
        "held_queues",
    }
    assert names <= {field.name for field in fields(policy.Inspection)}
    arguments = set(inspect.signature(policy.configure).parameters) - {
        "tenant_id",
        "expected_version",
        "using",
    }
    assert arguments == {"cap"} | {option.name for option in CONFIGURABLE}


def test_a_new_partition_has_the_defaults_of_the_table():
    Partition.objects.create(scope_key="acme")
    defaults = {option.column: option.default for option in OPTIONS} | NO_LIMITS
    assert Partition.objects.values(*defaults).get() == defaults
    assert not Partition.objects.filter(CONFIGURED).exists()


@pytest.mark.parametrize("option", CONFIGURABLE, ids=lambda option: option.name)
def test_each_option_is_stored_listed_and_reset(initialised, settings, option):
    settings.TENANTFAIR = {"QUEUE_CAPS": {"mail": 1}, "QUEUE_RATES": {"mail": "1/m"}}
    values = {"integer": option.maximum, "quota": 5, "rate": "5/m", "tenant": "org", "queues": {"mail": 2}}
    values["queue_rates"] = {"mail": {"rate": "5/m"}}
    value, reset = values[option.kind], {} if option.kind.startswith("queue") else option.default
    acme = Partition.objects.filter(CONFIGURED, scope_key="acme")

    assert getattr(policy.configure("acme", **{option.name: value}), option.name) == value
    assert acme.exists()
    assert getattr(policy.configure("acme", **{option.name: None}), option.name) == reset
    assert not acme.exists()
