"""On Django's default settings a session serves one task after another, wherever they run."""

import pytest

from tests.long.processes.stage import until

MODULE = "tests.long.processes.session_tasks"


@pytest.mark.parametrize("keeps", [True, False])
@pytest.mark.parametrize(
    ("flag", "task"),
    [("--pool=threads", "look"), ("--pool=processes", "look"), ("--event-loop", "look_on_loop")],
)
def test_a_session_is_reset_between_tenants_and_closed_when_idle(make_stage, flag, task, keeps):
    stage = make_stage(CONCURRENCY=1, KEEP_CONNECTIONS=keeps)
    stage.start_worker(flag)

    for tenant, idle_seconds in (("acme", 600), ("globex", 0)):
        stage.until_completed(*stage.enqueue(f"session_tasks.{task}", idle_seconds, tenant=tenant))

    first, second = stage.ledger.events("look")
    assert (first["session"] == second["session"], second["left"]) == (keeps, None)
    still_open = "SELECT pid FROM pg_stat_activity WHERE pid = %s"
    until(lambda: not stage.query(still_open, second["session"]), "the session is closed")


def test_celery_does_not_close_it(make_stage):
    stage = make_stage(
        CONCURRENCY=1, POOL="threads", CELERY={"APP": f"{MODULE}.app", "TENANT": f"{MODULE}.tenant_of"}
    )
    sent = stage.manage("shell", "-c", f"from {MODULE} import look_in_celery as t; t.delay(); t.delay()")
    assert sent.returncode == 0, sent.stderr

    assert stage.start_worker("--batch").exit_code() == 0

    first, second = stage.ledger.events("look")
    assert (second["session"], second["left"]) == (first["session"], None)
