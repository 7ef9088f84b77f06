"""A held lease keeps a thread until its outcome was tried, and a row of the watchdog until it is settled."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from tenantfair.worker.leases import HeldLeases
from tests.support.factories import claimed_lease, policy_in_force
from tests.support.worker_parts import (
    hold,
    worker_context,
)

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def policy() -> None:
    policy_in_force()


def test_a_thread_is_free_once_its_outcome_was_tried_and_the_lease_is_held_until_settled() -> None:
    context = worker_context(threads=1)
    threads, wakeup = context.threads, context.threads.wakeup
    holding = hold(context, claimed_lease())
    context.leases.end(holding)
    assert (threads.free, wakeup.is_requested) == (0, False)

    threads.defer(holding)
    assert (threads.free, len(context.leases), wakeup.is_requested) == (1, 1, True)
    context.leases.drop(holding)
    assert (threads.free, len(context.leases), threads.has_work) == (1, 0, False)


def test_the_shared_table_has_a_row_per_holding_and_clears_it(settings) -> None:
    rows: dict[int, Any] = {}
    settings.TENANTFAIR = settings.TENANTFAIR | {"MAX_ATTEMPTS": 1}  # claims nothing ahead
    context = worker_context(threads=1)
    watchdog = SimpleNamespace(write_row=rows.__setitem__)
    leases = HeldLeases(context.config, context.threads, context.availability, watchdog)
    first, second, third = leases.take([claimed_lease() for _ in range(3)], have_threads=False)

    # Two rows for one thread; what does not fit is kept by the heartbeat alone.
    assert sorted(row for row in (first.row, second.row) if row is not None) == [0, 1]
    assert third.row is None
    leases.drop(first)
    assert sorted(rows.values(), key=lambda lease: lease is not None) == [None, second.lease]


def test_no_more_give_their_thread_back_than_there_are_threads() -> None:
    """While nothing can be stored: some of them wait already, and then all tasks end together."""
    context = worker_context(threads=3)
    first = [hold(context, claimed_lease()) for _ in range(3)]
    for held in first[:2]:
        context.leases.end(held)
        context.threads.defer(held)
    more = [hold(context, claimed_lease()) for _ in range(2)]
    for held in more:
        context.leases.end(held)
        context.threads.defer(held)

    assert (context.threads.free, len(context.leases)) == (1, 5)
