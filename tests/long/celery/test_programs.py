"""Celery's own programs, with tenantfair as their broker."""

import signal
from contextlib import contextmanager

import pytest

from tests.long.processes.stage import until


def test_beat_sends_tasks_before_and_after_a_restart_of_the_database(shop):
    def sent():
        return shop.query("SELECT count(*) AS n FROM tenantfair_run WHERE tenant_id = 'beat'")[0]["n"]

    beat = shop.start_celery("beat", f"--schedule={shop.folder / 'schedule'}")
    until(sent, "beat sends a task")
    shop.server.halt()
    try:
        beat.until_said("Message Error")
    finally:
        shop.server.start()
    before = sent()
    until(lambda: sent() > before, "beat sends a task again")


@contextmanager
def beat_in_a_send(shop):
    """Yield a beat whose first task waits for a lock until the block ends."""
    shop.query("CREATE TABLE saved_ticks (ticks integer)")
    waiting = (
        "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation'"
    )
    with shop.connect() as connection, connection.transaction():
        connection.execute("LOCK tenantfair_run IN SHARE MODE")
        beat = shop.start_celery("--quiet", "beat", f"--scheduler={__package__}.scheduler:DatabaseScheduler")
        until(lambda: shop.query(waiting), "beat sends a task")
        yield beat


@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGINT])
def test_a_stopped_beat_finishes_its_send_and_saves_its_schedule(shop, stop):
    with beat_in_a_send(shop) as beat:
        beat.signal(stop)

    assert beat.exit_code() == 0
    assert shop.query("SELECT tenant_id FROM tenantfair_run") == [{"tenant_id": "beat"}]
    assert shop.query("SELECT max(ticks) FROM saved_ticks") == [{"max": 1}]


def test_a_second_signal_stops_a_beat_whose_send_hangs(shop):
    with beat_in_a_send(shop) as beat:
        beat.signal(signal.SIGINT)
        beat.signal(signal.SIGTERM)

        assert beat.exit_code() == 0


def test_status_fails_until_a_worker_is_alive(shop):
    assert shop.start_celery("status").exit_code() != 0

    shop.start_worker("--worker-id=first")
    until(lambda: shop.query("SELECT id FROM tenantfair_workerstatus"), "the worker reports")
    status = shop.start_celery("status")

    assert status.exit_code() == 0
    assert "1 node online" in status.said()


@pytest.mark.parametrize("options", [[], ["--without-mingle", "--without-gossip"]])
def test_celerys_worker_ends_and_names_ours(shop, options):
    worker = shop.start_celery("worker", "--pool=solo", *options)

    assert worker.exit_code() != 0
    assert "manage.py tenantfair_worker" in worker.said()
