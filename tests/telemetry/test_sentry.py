"""Sentry's events say which tenant and run they belong to."""

import logging
import subprocess
import sys
import uuid
import weakref
from datetime import UTC, datetime

import pytest
import sentry_sdk
from sentry_sdk.integrations.dedupe import DedupeIntegration
from sentry_sdk.transport import Transport

from tenantfair.claim.records import Poisoned
from tenantfair.contrib.sentry import TenantFairIntegration
from tenantfair.execution import execute
from tenantfair.execution.poisoned import report_poisoned
from tenantfair.runs import Retry
from tests.execution.steps import lease_for
from tests.execution.test_execute import lease_on
from tests.telemetry import tasks

pytestmark = pytest.mark.django_db


@pytest.fixture
def init():
    """Return a function that initialises Sentry, and returns the list that its events go to."""
    events = []

    class InMemory(Transport):
        def capture_envelope(self, envelope):
            if event := envelope.get_event():
                events.append(event)

    def init(*integrations, **options):
        # The default integrations patch libraries for the rest of the process.
        sentry_sdk.init(
            dsn="http://key@127.0.0.1/1",
            transport=InMemory,
            release="test",
            default_integrations=False,
            integrations=[DedupeIntegration(), *integrations],
            **options,
        )
        return events

    with sentry_sdk.isolation_scope():
        yield init
    sentry_sdk.get_client().close()
    sentry_sdk.get_global_scope().set_client(None)


@pytest.mark.parametrize("task", [tasks.reports, tasks.reports_async], ids=["function", "coroutine"])
def test_an_event_of_the_tasks_own_has_the_tags_of_its_run_and_of_the_project(init, task):
    events = init(TenantFairIntegration())
    sentry_sdk.set_tag("region", "north")
    lease = lease_on(task, "hello")

    execute(lease)

    (event,) = events
    assert event["tags"].items() >= {
        ("region", "north"),
        ("tenantfair.tenant", "acme"),
        ("tenantfair.run_id", str(lease.run_id)),
        ("tenantfair.task", task.module_path),
        ("tenantfair.queue", "default"),
    }


def test_nothing_of_an_attempt_reaches_the_next_or_the_thread(init):
    events = init(TenantFairIntegration())
    sentry_sdk.add_breadcrumb(message="before")

    execute(lease_on(tasks.reports, "first"))
    execute(lease_on(tasks.reports, "second", tenant_id=None))
    sentry_sdk.capture_message("after")

    first, second, after = events
    assert second["tags"].keys().isdisjoint({"first", "tenantfair.tenant"})
    assert [crumb["message"] for crumb in second["breadcrumbs"]["values"]] == ["second"]
    assert not after.get("tags")
    assert len({event["contexts"]["trace"]["trace_id"] for event in (first, second, after)}) == 3


@pytest.mark.parametrize(("integrations", "tenant"), [([TenantFairIntegration()], "acme"), ([], None)])
def test_a_failed_or_poisoned_run_is_one_event_and_only_the_integration_adds_its_tenant(
    init, caplog, integrations, tenant
):
    events = init(*integrations)
    failed = lease_on(tasks.fails, "key", retry_limit=0)
    poisoned = Poisoned(
        run_id=uuid.uuid4(),
        tenant_id="acme",
        task_path="shop.tasks.crash",
        poisoned_at=datetime.now(UTC),
        poison_reason="max_claim_attempts_exceeded",
        work_class="expired",
    )

    execute(lease_on(tasks.fails, "is retried"))
    execute(failed)
    report_poisoned(logging.getLogger("tenantfair.worker"), poisoned, "w1", using="default")

    assert [(e["tags"]["tenantfair.run_id"], e["tags"].get("tenantfair.tenant")) for e in events] == [
        (str(failed.run_id), tenant),
        (str(poisoned.run_id), tenant),
    ]
    assert not any(hasattr(record, "tenant") for record in caplog.records)


def test_a_broken_transport_changes_no_outcome(init, monkeypatch):
    init(TenantFairIntegration())
    monkeypatch.setattr(sentry_sdk.get_client().transport, "capture_envelope", sys.exit)

    outcome = execute(lease_on(tasks.fails, "key", retry_limit=0))

    assert isinstance(outcome, Retry)
    assert outcome.error["exception_class_path"] == "builtins.KeyError"


def test_the_integration_can_be_imported_before_django_is_set_up():
    code = "import sys, tenantfair.contrib.sentry; sys.exit('tenantfair.models' in sys.modules)"

    subprocess.run([sys.executable, "-c", code], check=True)


def test_a_failure_has_its_local_variables_before_they_are_freed(init):
    events, references = init(), []

    def fail():
        rows = {21}
        references.append(weakref.ref(rows))
        raise ValueError

    execute(lease_for(fail))

    assert "21" in str(events[0]["exception"]["values"][0]["stacktrace"]["frames"][-1]["vars"]["rows"])
    assert references[0]() is None
