import pytest

from tests.worker.loop import tasks


@pytest.fixture(autouse=True)
def configure(settings, transactional_db):
    """Turn the shared loop on, and return a function that changes further settings."""

    def change(**values):
        settings.TENANTFAIR = {**settings.TENANTFAIR, **values}

    change(EVENT_LOOP=True, DEFAULT_MAX_ACTIVE_RUNS=50, LISTEN=False, POLL_INTERVAL=0.05)
    yield change
    tasks.SEEN.clear()
    tasks.KEPT.clear()
