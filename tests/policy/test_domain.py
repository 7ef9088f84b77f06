"""The domain's default cap, scan budget and paused queues."""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest

from tenantfair import policy
from tenantfair.exceptions import (
    InvalidOption,
    InvalidScanBudget,
    NotInitialized,
    StaleVersion,
)
from tenantfair.models import Policy
from tests.policy.support import unchanged
from tests.support.db.rows import result, script, sessions
from tests.support.db.threads import all_at_once, in_django_thread, until_someone_waits_for

pytestmark = pytest.mark.django_db


def test_a_pristine_domain_has_no_default_cap_and_version_0() -> None:
    found = policy.get_default()

    assert (found.cap, found.version, found.configured, found.mode) == (None, 0, None, "legacy")
    assert (found.scan_budget, found.lease_seconds, found.max_attempts) == (32, 60, 5)


def test_a_domain_without_a_policy_row_reads_as_pristine() -> None:
    Policy.objects.all().delete()

    assert policy.get_default() == policy.domain.PRISTINE


def test_the_pristine_values_are_those_of_a_fresh_install() -> None:
    fresh = policy.get_default()

    assert (
        policy.domain.describe(Policy(**{**Policy.objects.values().get(), "updated_at": None}))
        == policy.domain.PRISTINE
    )
    assert fresh.updated_at is not None


def test_put_default_with_the_right_version_adds_one(initialised: None) -> None:
    before = policy.get_default()

    found = policy.put_default(3, expected_version=before.version)

    assert (found.cap, found.version) == (3, before.version + 1)
    assert policy.get_default() == found
    assert (found.configured, found.mode) == (before.configured, before.mode)


def test_put_default_with_another_version_changes_nothing(initialised: None) -> None:
    with unchanged(), pytest.raises(StaleVersion) as caught:
        policy.put_default(3, expected_version=7)

    assert (caught.value.expected, caught.value.actual) == (7, 1)


def test_put_default_without_a_version_is_unconditional(initialised: None) -> None:
    assert policy.put_default(3).version == 2
    assert policy.put_default(3).version == 3


def test_put_default_before_the_first_boot_initialises_but_leaves_the_mode() -> None:
    found = policy.put_default(3, expected_version=0)

    assert (found.cap, found.version, found.configured, found.mode) == (3, 1, None, "legacy")
    assert Policy.objects.get().initialized_at is not None


def test_put_default_keeps_the_time_of_the_first_initialisation(initialised: None) -> None:
    first = Policy.objects.get().initialized_at

    policy.put_default(3)

    assert Policy.objects.get().initialized_at == first


def test_put_default_puts_a_missing_row_back() -> None:
    Policy.objects.all().delete()

    assert policy.put_default(3).version == 1


def test_a_stale_put_default_does_not_put_a_missing_row_back() -> None:
    Policy.objects.all().delete()

    with pytest.raises(StaleVersion):
        policy.put_default(3, expected_version=4)

    assert not Policy.objects.exists()


def test_the_scan_budget_is_written_by_compare_and_set(initialised: None) -> None:
    found = policy.put_scan_budget(64, expected_version=1)

    assert (found.scan_budget, found.version, found.cap) == (64, 2, 100)
    with unchanged(), pytest.raises(StaleVersion):
        policy.put_scan_budget(128, expected_version=1)


@pytest.mark.parametrize("budget", [31, 4097, 0, -32, True, 64.0])
def test_a_scan_budget_is_an_integer_in_range(initialised: None, budget: Any) -> None:
    with unchanged(), pytest.raises(InvalidScanBudget):
        policy.put_scan_budget(budget)


def test_under_fifo_settings_no_write_stores_a_default_cap(settings: Any) -> None:
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    for write in (
        lambda: policy.put_override("acme", 3),
        lambda: policy.reset_override("acme"),
        lambda: policy.put_scan_budget(64),
    ):
        with unchanged(), pytest.raises(NotInitialized):
            write()


@pytest.mark.django_db(transaction=True)
def test_a_write_waits_for_the_claim_that_holds_the_policy_row(initialised: None) -> None:
    with sessions() as session:
        claim, observer = session(), session()
        script(claim, "BEGIN", "SELECT FROM tenantfair_policy FOR NO KEY UPDATE")
        write = in_django_thread(lambda: policy.put_default(3))
        until_someone_waits_for(claim, observer)
        script(claim, "UPDATE tenantfair_policy SET scan_ring_position = 5", "COMMIT")
        assert result(write).cap == 3

    assert (Policy.objects.get().max_active, Policy.objects.get().scan_ring_position) == (3, 5)


@pytest.mark.parametrize("name", ["", None, 7, ["mail"], "a\0", "\ud800"])
def test_what_cannot_name_a_queue_is_refused(initialised, name):
    for write in (policy.pause_queue, policy.resume_queue):
        with pytest.raises(InvalidOption):
            write(name)


@pytest.mark.django_db(transaction=True)
def test_queues_paused_at_once_are_all_paused(initialised):
    all_at_once([partial(policy.pause_queue, name) for name in "abcd"])
    assert policy.get_default().paused_queues == tuple("abcd")
