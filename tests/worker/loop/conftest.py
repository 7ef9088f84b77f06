import pytest

from tests.support.db.threads import LONGEST_WAIT_SECONDS
from tests.worker.loop import tasks


@pytest.fixture(autouse=True)
def configure(settings, transactional_db, monkeypatch):
    """Turn the shared loop on, and return a function that changes further settings."""

    def change(**values):
        settings.TENANTFAIR = {**settings.TENANTFAIR, **values}

    # No stall of the machine makes a task count as stuck, or a stop as incomplete.
    change(EVENT_LOOP=True, DEFAULT_MAX_ACTIVE_RUNS=50, LISTEN=False, POLL_INTERVAL=0.05, STOP_GRACE=600)
    monkeypatch.setattr("tenantfair.worker.worker._LONGEST_CLOSING", LONGEST_WAIT_SECONDS)
    yield change
    tasks.SEEN.clear()
    tasks.KEPT.clear()
    tasks.GUESTS.clear()
