"""An exchange that takes too long breaks its connection, and no other."""

from unittest.mock import Mock

import psycopg
import pytest

from tenantfair.db import deadlines
from tenantfair.db.deadlines import Deadline
from tests.support.db.rows import sessions

pytestmark = pytest.mark.django_db(transaction=True)

WAIT = "SELECT pg_advisory_xact_lock(35)::text"


def test_an_overdue_exchange_is_reported_and_ends_with_the_drivers_error(monkeypatch):
    monkeypatch.setattr(deadlines, "STALL_SECONDS", 0.25)
    told = []
    with sessions() as another:
        holder, waiter = another(), another(options="-c lock_timeout=30s")
        with Deadline(lambda: holder, 0.25):
            holder.execute("SELECT pg_advisory_lock(35)")
        overdue = Deadline(
            lambda: waiter,
            0.5,
            on_stall=lambda: told.append("stall"),
            on_expiry=lambda: told.append("expiry"),
        )
        with pytest.raises(psycopg.OperationalError), overdue:
            waiter.execute(WAIT)

        assert told == ["stall", "expiry"]
        assert holder.execute("SELECT 1").fetchone() == (1,)


def test_time_spent_connecting_does_not_count_against_the_new_connection():
    with sessions() as another:
        current = [None]
        deadline = Deadline(lambda: current[0], 1.0)
        for _ in range(40):
            deadline._tick()
        current[0] = another()
        deadline._tick()

        assert (deadline.stalled, deadline.expired) == (True, False)


def test_behind_a_pooler_only_the_replacement_of_a_silent_connection_is_spared():
    patience = deadlines.Patience()
    first, second, replacement = (Mock() for _ in range(3))
    patience.note(first)
    patience.note(second)

    assert patience.gives_up(first)
    patience.note(replacement)

    assert [patience.gives_up(each) for each in (second, replacement)] == [True, False]
    patience.is_needed = False
    assert patience.gives_up(replacement)
