"""An explanation names what is really in the way, and advises more workers only where they would help."""

from datetime import timedelta
from functools import partial

import pytest

from tenantfair import doctor, policy, runs
from tenantfair.runs.explanation import diagnosis
from tests.support.admin_pages import page_of, partition_url, person
from tests.support.factories import claim, policy_in_force, run_in
from tests.support.monitoring.blockers import open_plan_change, read_only, read_only_client
from tests.support.monitoring.figures import add_runs, ago
from tests.support.monitoring.worker_rows import report_worker
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db

ERRORS = [{"exception_class_path": "builtins.OSError", "traceback": "OSError: secret"}]


@pytest.fixture(autouse=True)
def _in_force(db):
    policy_in_force(max_active=100)


def stalls():
    return str([each.examples for each in doctor.examine().findings if each.id == "stalled"])


@pytest.mark.django_db(transaction=True)
def test_a_read_only_database_needs_no_new_worker():
    add_runs("acme", wake_at=ago(600))

    with read_only():
        assert str(runs.explain_tenant("acme")).startswith("The database is read-only. Make it writable")
        assert "read-only" in stalls()
    assert "read-only" not in stalls()


@pytest.mark.django_db(transaction=True)
def test_the_session_that_locks_a_tenant_is_named_but_not_to_a_customer(monkeypatch):
    monkeypatch.setattr(diagnosis, "_LONG_LOCK", timedelta(0))
    report_worker()
    add_runs(["acme", "globex"], wake_at=ago(600))

    with open_plan_change("acme") as session:
        with open_plan_change("globex"):
            pass  # its id stays in the row
        why, pid = runs.explain_tenant("acme"), f"pid {session.info.backend_pid},"

        assert why.sentence == "An open transaction locks the tenant."
        assert why.locked_by.startswith(pid)
        assert stalls().count(pid) == 1
        assert runs.explain(why.run_id, tenant_id="acme").locked_by == ""
        assert runs.explain_tenant("globex").locked_by is None


@pytest.mark.parametrize("limit", ["cap", "rate", "key", None])
def test_full_workers_are_not_blamed_for_a_limit(limit):
    report_worker(busy=4)
    policy.put_override("acme", 1 if limit == "cap" else 9)
    policy.configure("acme", rate="1/h" if limit == "rate" else None)
    runs.enqueue_many(
        [runs.NewRun(task=echo, tenant_id="acme", serial_key="a" if limit == "key" else None)] * 2
    )
    claim(1)

    assert ("Add workers" in runs.explain_tenant("acme").advice) == (limit is None)


@pytest.mark.parametrize(("cancelled", "words"), [(1, "Add workers"), (3, "Cancelled tasks still hold")])
def test_threads_of_cancelled_tasks_come_back_by_themselves(cancelled, words):
    report_worker(busy=4, run_ids=[str(run_in("cancelled").run_id) for _ in range(cancelled)])

    assert runs.explain(run_in("queued").run_id).advice.startswith(words)


@pytest.mark.parametrize(
    ("columns", "words"),
    [
        ({"task_path": "shop.mail"}, "QUEUE_CAPS, such as 5."),
        ({"priority": 100}, "QUEUE_CAPS, such as 5."),
        ({}, "Add workers"),
    ],
)
def test_a_run_behind_its_tenants_imports_is_told_to_cap_their_queue(columns, words):
    policy_in_force(max_active=100, share="slots")
    report_worker(threads=10, busy=10)
    report_worker(threads=10, reserve=10)
    add_runs("acme", 10, "claimed", claimed_at=ago(0), last_attempted_at=ago(0))

    why = runs.explain(run_in("queued", **columns).run_id)

    assert why.held_by_reserve
    assert words in why.advice


@pytest.mark.parametrize(("busy", "words"), [(4, "QUEUE_CAPS"), (3, "a higher priority")])
def test_a_priority_is_advised_only_if_the_run_would_get_a_thread(busy, words):
    report_worker(busy=busy)
    add_runs("acme", busy, "claimed", claimed_at=ago(0), last_attempted_at=ago(0))
    add_runs("acme", 4, wake_at=ago(60))

    why = runs.explain(run_in("queued", task_path="shop.mail", wake_at=ago(0)).run_id)

    assert why.reason == "behind_own_runs"
    assert words in why.advice


@pytest.mark.parametrize("limit", [partial(policy.configure, "acme"), partial(policy.limit_queue, "default")])
@pytest.mark.parametrize(("running", "words"), [(8, "Add workers before"), (5, "Raise the")])
def test_a_higher_rate_is_not_advised_while_its_runs_lack_threads(limit, running, words):
    report_worker(threads=20, reserve=10, busy=running)
    limit(rate="1/h", burst=running)
    runs.enqueue_many([runs.NewRun(task=echo, tenant_id="acme")] * 10)
    claim(10)

    why = runs.explain_tenant("acme")

    assert why.reason == "rate_limited"
    assert words in why.advice


@pytest.mark.parametrize("state", ["scheduled", "queued", "failed", "poisoned", "completed"])
def test_a_failing_run_gives_the_class_of_its_last_error(state):
    why = runs.explain(run_in(state, failures=1, errors=ERRORS).run_id)

    assert ("The run's last error was OSError." in why.sentence) == (state != "completed")
    assert "secret" not in repr(why)


@pytest.mark.parametrize("permissions", [(), ("view_run",)])
def test_a_tenants_page_gives_the_error_only_to_staff_who_may_view_runs(permissions):
    add_runs("acme", 1, "scheduled", failures=1, errors=ERRORS)

    page = page_of(person("view_partition", *permissions).get(partition_url("acme")))

    assert ("OSError" in page.text) == bool(permissions)


@pytest.mark.django_db(transaction=True)
def test_a_wait_for_full_workers_names_a_separate_queue():
    report_worker(busy=4)
    add_runs("acme")
    assert "a separate queue" in runs.explain_tenant("acme").advice


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("whose", ["role", "client"])
def test_a_read_only_role_or_client_is_told_to_start_a_worker(whose):
    add_runs("acme", wake_at=ago(600))
    with read_only("ROLE CURRENT_USER IN DATABASE") if whose == "role" else read_only_client():
        assert runs.explain_tenant("acme").advice.startswith("Start a worker")
        assert "read-only" not in stalls()
