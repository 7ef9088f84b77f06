"""Celery's own programs, with tenantfair as their broker."""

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
