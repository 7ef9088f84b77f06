"""What follows in a batch keeps the place of the batch among the runs of its tenant."""

from datetime import timedelta

import pytest

from tenantfair import policy, runs
from tenantfair.models import Batch, Run
from tests.certify.scene import certified
from tests.runs.batches.support import batch_of, named, row
from tests.support.factories import LONG_AGO, claim

pytestmark = pytest.mark.usefixtures("session")


def complete(lease):
    runs.finish([runs.Completed(lease=lease, result=None)])


def order_of_starts():
    started = []
    while leases := claim().leases:
        complete(*leases)
        started += leases[0].args
    return started


def test_every_stage_starts_before_a_later_batch():
    batch_of(*"ab", then=[[named("c"), named("d")], named("e")])
    batch_of(*"xy", then=[named("z")])

    assert order_of_starts() == [*"abcdexyz"]


def test_the_report_of_a_failure_starts_before_later_runs():
    batch_of("a")
    runs.enqueue_many([named("later", tenant_id="acme")])
    runs.cancel(row("a").run_id)

    assert order_of_starts() == ["report", "later"]


@pytest.mark.parametrize("later", ["", "z"])
@pytest.mark.parametrize("ending", ["ax", "xa"])
def test_the_older_batch_goes_first_whichever_stage_ends_first(ending, later):
    batch_of("a", then=[named("b")])
    batch_of("x", then=[named("y")])
    leases = {name: claim().leases[0] for name in "ax"}
    batch_of(*later, then=[])
    for name in ending:
        complete(leases[name])

    assert order_of_starts() == [*"by", *later]


def test_a_priority_and_a_delay_still_count():
    batch_of("a", then=[[named("low", priority=-1), named("delayed", run_after=timedelta(hours=1))]])
    batch_of("x", then=[])

    assert order_of_starts() == ["a", "x", "low"]


def test_the_earlier_stages_do_not_count_as_a_wait():
    batch_of("a")
    Batch.objects.update(enqueued_at=LONG_AGO)
    (lease,) = claim().leases
    batch_of("x", tenant_id="globex")
    complete(lease)

    assert row("next").wake_at == row("next").enqueued_at


def test_a_stage_that_overtakes_counts_its_expiry_from_its_insertion():
    batch_of("a", then=[named("next", expires=timedelta(hours=1))])
    (lease,) = claim().leases
    runs.enqueue_many([named("later", tenant_id="acme")])
    Batch.objects.update(enqueued_at=LONG_AGO)
    Run.objects.filter(batch_id=None).update(wake_at=LONG_AGO + timedelta(days=1))
    complete(lease)

    assert row("later").wake_at - row("next").wake_at == timedelta(microseconds=1)
    assert row("next").expires_at == row("next").enqueued_at + timedelta(hours=1)
    assert order_of_starts() == ["next", "later"]


@pytest.mark.parametrize(
    ("queue", "is_paused", "overtakes"),
    [("default", False, True), ("default", True, False), ("mail", True, True)],
)
def test_a_stage_overtakes_any_queue_but_another_that_is_held_back(settings, queue, is_paused, overtakes):
    settings.TASKS = {"default": {**settings.TASKS["default"], "QUEUES": []}}
    batch_of("a", then=[named("next", queue_name=queue)])
    (lease,) = claim().leases
    runs.enqueue_many([named("later", tenant_id="acme", queue_name="mail")])
    if is_paused:
        policy.pause_queue("mail")
    complete(lease)

    assert (row("next").wake_at < row("later").wake_at) is overtakes


@pytest.mark.parametrize(("paused", "overtakes"), [("mail", False), ("sync", True)])
def test_nor_does_it_overtake_a_queue_in_which_its_tenant_is_paused(settings, paused, overtakes):
    settings.TASKS = {"default": {**settings.TASKS["default"], "QUEUES": []}}
    batch_of("a", then=[named("next")])
    (lease,) = claim().leases
    runs.enqueue_many([named("later", tenant_id="acme", queue_name="mail")])
    policy.pause("acme", queue=paused)
    complete(lease)

    assert (row("next").wake_at < row("later").wake_at) is overtakes


def test_stages_take_no_turn_from_another_tenant():
    batch_of("a", then=[named("b"), named("c")])
    batch_of("d", then=[])
    batch_of(*"xyz", then=[], tenant_id="globex")
    started = []

    certificate = certified(lambda: started.extend(order_of_starts()))

    assert (started, certificate.violations) == ([*"axbyczd"], [])
