"""A hold alerts nobody. A pause in a queue without an end is a warning, and so are hours of holds."""

import pytest

from tenantfair import doctor, monitoring, policy
from tenantfair.models import Partition
from tests.support.factories import policy_in_force, worker_status
from tests.support.monitoring.figures import add_runs, ago

pytestmark = pytest.mark.django_db

HOUR = 3600
BOTH = ["acme", "globex"]


@pytest.fixture(autouse=True)
def busy_worker(settings, db):
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_MAX_WAIT": {"default": "5m"}}
    policy_in_force()
    for tenant in BOTH:
        policy.configure(tenant)
    worker_status(busy=4, seen_at=ago(-HOUR))


def hold(*, ends_in, held_for=HOUR, tenants=BOTH):
    entry = {"until": ago(-ends_in).isoformat(), "held_for": held_for}
    Partition.objects.filter(pk__in=tenants).update(queue_pauses={"default": entry})


def kinds():
    return [each.kind for each in (*monitoring.problems(), *monitoring.warnings())]


@pytest.mark.parametrize(("ends_in", "is_late"), [(600, False), (-20, False), (-600, True)])
def test_runs_are_late_only_from_the_end_of_their_hold(ends_in, is_late):
    add_runs(BOTH, 3, wake_at=ago(HOUR))

    hold(ends_in=ends_in)

    assert "queue_late" in kinds() if is_late else kinds() == []


def test_refused_runs_are_not_taken_for_runs_that_keep_snoozing():
    add_runs("acme", 5, started_at=ago(HOUR), last_attempted_at=ago(1), wake_at=ago(1))
    assert kinds() == ["runs_snoozing"]

    hold(ends_in=600)

    assert kinds() == []


def test_a_pause_without_an_end_is_a_warning_with_its_author():
    policy.pause("acme", queue="default", until="2h")
    assert kinds() == []

    policy.pause("globex", queue="default")

    (found,) = monitoring.warnings()
    assert (found.kind, found.value, found.scope_key) == ("tenants_paused", 1, "globex")
    assert found.message.endswith(f'by {found.origin.actor}. Paused without an end in "default".')


@pytest.mark.parametrize(
    ("ends_in", "hours", "is_found"), [(600, 2, False), (600, 3, True), (-5, 3, True), (-600, 3, False)]
)
def test_holds_are_a_warning_while_they_go_on_for_hours(ends_in, hours, is_found):
    hold(ends_in=ends_in, held_for=hours * HOUR, tenants=["acme"])

    message = 'Paused tenants: 1. Held for hours by RetryAfter in "default".'
    assert [(each.scope_key, each.message) for each in monitoring.warnings()] == [
        ("acme", message)
    ] * is_found


def test_a_tenant_counts_once_and_no_end_is_promised():
    policy.pause("acme", until="1h")
    policy.pause("acme", queue="default")

    (found,) = monitoring.warnings()

    assert (found.value, found.until) == (1, None)


@pytest.mark.django_db(transaction=True)
def test_the_doctor_tells_a_hold_from_a_pause_and_finds_no_fault():
    add_runs(BOTH, 1, wake_at=ago(HOUR))
    hold(ends_in=600, tenants=["acme"])
    policy.pause("globex", queue="default")

    found = {each.id: each.examples for each in doctor.examine().findings}

    assert list(found["paused"]) == [
        "'acme' has paused runs in queue 'default', which a task holds with RetryAfter",
        "'globex' has paused runs in queue 'default'",
    ]
    assert found.keys() <= {"paused", "tenants_paused"}
