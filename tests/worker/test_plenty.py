"""Amid plenty of work and no cap in the way, a worker claims while it stores outcomes (decision 0021)."""

from __future__ import annotations

import time
from types import SimpleNamespace
from typing import Any

import pytest

from tenantfair import metrics, policy, runs
from tenantfair.models import Run
from tenantfair.worker import Worker, calls, completer, dispatcher
from tenantfair.worker.calls import Calls
from tests.support.factories import policy_in_force
from tests.support.tasks import add
from tests.support.threads import LONGEST_WAIT_SECONDS, in_django_thread
from tests.support.worker_parts import NEVER, until
from tests.worker.test_batches import Storing
from tests.worker.test_outcomes import before_settling

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def domain(monkeypatch: pytest.MonkeyPatch) -> None:
    policy_in_force()
    monkeypatch.setattr(calls, "_MORE_SECONDS", NEVER)
    monkeypatch.setattr(completer, "_GATHER_SECONDS", NEVER)
    monkeypatch.setattr(completer, "_SUCCESSION_SECONDS", NEVER)


def backlog(tenant_id: str, number: int, *, cap: int = 100) -> None:
    policy.put_override(tenant_id, cap)
    runs.enqueue_many(runs.NewRun(task=add, args=[1, 2], tenant_id=tenant_id) for _ in range(number))


@pytest.mark.parametrize(("plenty", "places", "free"), [(True, 3, 3), (False, 3, 0), (True, 1, 0)])
def test_places_are_free_while_several_outcomes_are_stored_amid_plenty(
    monkeypatch: pytest.MonkeyPatch, plenty: bool, places: int, free: int
) -> None:
    """Their leases are renewed all the same."""
    storing = Storing(monkeypatch, places, has_plenty=lambda: plenty)
    seen: list[tuple[int, int]] = []
    before_settling(
        monkeypatch, lambda _: seen.append((storing.holdings.free, len(storing.holdings.to_renew())))
    )

    with storing.running():
        for holding in storing.take(places):
            storing.end(holding)
        until(lambda: len(storing.holdings) == 0, "all outcomes are stored")

    assert seen == [(free, places)]
    assert storing.holdings.free == places


@pytest.mark.parametrize(("plenty", "places", "pauses"), [(True, 3, 1), (False, 3, 0), (True, 1, 0)])
def test_outcomes_give_way_to_a_claim_only_for_places_that_they_have_freed(
    monkeypatch: pytest.MonkeyPatch, plenty: bool, places: int, pauses: int
) -> None:
    """The head start of decision 0022."""
    storing = Storing(monkeypatch, places, has_plenty=lambda: plenty)
    seen: list[dict[str, int]] = []

    def pause(seconds: float) -> None:
        seen.append({"free": storing.holdings.free, "stored": sum(storing.sizes)})

    monkeypatch.setattr(completer, "time", SimpleNamespace(monotonic=time.monotonic, sleep=pause))

    with storing.running():
        for holding in storing.take(places):
            storing.end(holding)
        until(lambda: len(storing.holdings) == 0, "all outcomes are stored")

    assert seen == [{"free": places, "stored": 0}] * pauses


@pytest.mark.parametrize(
    ("others", "outcomes", "denials"), [(0, 8, 0), (20, 9, 1)], ids=["unfilled", "at a cap"]
)
def test_plenty_ends_with_a_call_that_is_hindered(others: int, outcomes: int, denials: int) -> None:
    backlog("a", 40)
    asking = Calls("default")
    for _ in range(32):
        assert not asking.has_plenty
        asking.claim(1, asks=False)
    assert asking.has_plenty

    if others:
        policy.put_override("a", 32)
        backlog("b", others)
    call = asking.claim(9, asks=False).call
    assert (call.outcomes, call.denials["cap_debt_denial"]) == (outcomes, denials)
    assert not asking.has_plenty


def test_outcomes_that_are_stored_after_their_places_were_freed_ask_for_a_poll(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The claim for their places has found the tenant's slots still taken, and no regular poll will come."""
    monkeypatch.setattr(calls, "_PLENTY_CALLS", 1)
    monkeypatch.setattr(dispatcher, "_LAP_FACTOR", 10**7)
    backlog("a", 6, cap=3)
    metrics.reset()
    idle = ("tenantfair_worker_events_total", (("event", "idle"),))
    before_settling(monkeypatch, lambda _: until(lambda: idle in metrics.snapshot(), "a poll is in vain"))
    worker = Worker(concurrency=3, listen=False)
    ended = in_django_thread(worker.run)
    try:
        until(lambda: Run.objects.filter(status="completed").count() == 6, "all have completed")
    finally:
        worker.stop()
        ended.result(timeout=LONGEST_WAIT_SECONDS)


def test_a_worker_claims_beside_its_outcomes_and_starts_each_run_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(calls, "_PLENTY_CALLS", 1)
    backlog("a", 12)
    held: list[int] = []

    def wait_for_the_next_claim(outcomes: list[Any]) -> None:
        if not held:
            claimed = Run.objects.filter(claim_token__isnull=False)
            until(lambda: claimed.count() > 3, "more is claimed")
            held.append(claimed.count())

    before_settling(monkeypatch, wait_for_the_next_claim)
    assert Worker(concurrency=3, until_idle=True, listen=False).run() == 0

    assert 3 < held[0] <= 2 * 3
    assert [(run.status, len(run.worker_ids)) for run in Run.objects.all()] == [("completed", 1)] * 12
