"""The project's code about a run has the run's tenant and context, and its errors are logged and counted."""

from contextlib import contextmanager
from contextvars import ContextVar

import pytest
from celery import signals as celery_signals

from tenantfair import metrics, policy, runs, task
from tenantfair.backend import TenantFairBackend
from tenantfair.compat import signals
from tenantfair.execution import execute
from tenantfair.models import Run
from tenantfair.signals import runs_cancelled
from tenantfair.tenants import current_tenant, tenant
from tenantfair.testing import drain
from tests.contrib.celery.conftest import celery_project  # noqa: F401 - a fixture
from tests.contrib.celery.project import note
from tests.support.factories import LONG_AGO, claim
from tests.support.metrics import reset_metrics
from tests.support.tasks import echo

pytestmark = pytest.mark.django_db(transaction=True)

SCHEMA = ContextVar("schema", default=None)
SEEN = []


def hook(*_, **__):
    SEEN.append((current_tenant(), SCHEMA.get()))
    raise ZeroDivisionError


class Backend(TenantFairBackend):
    on_entry = on_exit = staticmethod(lambda: None)

    @contextmanager
    def attempt_context(self, tenant_id):
        before = SCHEMA.set(tenant_id)
        try:
            self.on_entry()
            yield
            self.on_exit()
        finally:
            SCHEMA.reset(before)


@pytest.fixture(autouse=True)
def _backend(settings):
    settings.TASKS = {"default": {"BACKEND": f"{__name__}.Backend", "QUEUES": []}}
    policy.synchronize()
    reset_metrics()
    SEEN.clear()


@pytest.fixture
def install(request, monkeypatch):
    def install(place):
        if isinstance(place, tuple):
            monkeypatch.setattr(*place, hook)
        elif place is not None:
            place.connect(hook)
            request.addfinalizer(lambda: place.disconnect(hook))

    return install


@task(retry_backoff=hook)
def broken():
    raise ValueError


def enqueue(task=echo, **options):
    return runs.enqueue(task, tenant_id="acme", **options)


def delay():
    with tenant("acme"):
        return note.delay()


def poison(_):
    Run.objects.update(claim_attempts=99)


def expire_at_the_claim():
    enqueue(expires=LONG_AGO)
    runs.finish([runs.Expired(*claim().leases)])


PLACES = {
    "started": (signals.task_started, enqueue),
    "completed": (signals.task_finished, enqueue),
    "failed": (signals.task_finished, lambda: enqueue(broken, retry_limit=0)),
    "poisoned": (signals.task_finished, lambda: poison(enqueue())),
    "cancelled": (runs_cancelled, lambda: runs.cancel(enqueue(), tenant_id="acme")),
    "cancelled in bulk": (
        runs_cancelled,
        lambda: (enqueue(), runs.cancel_many(tenant_id=runs.ALL_TENANTS, task=echo)),
    ),
    "expired": (runs_cancelled, lambda: enqueue(expires=LONG_AGO)),
    "expired at the claim": (runs_cancelled, expire_at_the_claim),
    "back-off": (None, lambda: enqueue(broken, retry_limit=1)),
    "entry": ((Backend, "on_entry"), lambda: enqueue(retry_limit=0)),
    "exit": ((Backend, "on_exit"), lambda: (enqueue(), execute(*claim().leases))),
    "Celery received": (celery_signals.task_received, delay),
    "Celery prerun": (celery_signals.task_prerun, delay),
    "Celery success": (celery_signals.task_success, delay),
    "Celery poisoned": (celery_signals.task_failure, lambda: poison(delay())),
    "Celery revoked": (celery_signals.task_revoked, lambda: delay().revoke()),
    "Celery cancelled": (celery_signals.task_revoked, lambda: runs.cancel(delay().id, tenant_id="acme")),
}


@pytest.mark.parametrize("name", PLACES)
def test_a_hook_has_the_runs_tenant_and_its_error_is_logged_and_counted(install, caplog, name):
    place, cause = PLACES[name]
    install(place)
    with tenant("globex"):
        cause()
        drain()
        assert (current_tenant(), SCHEMA.get()) == ("globex", None)

    assert SEEN == [("acme", "acme")]
    # Django's own loggers print nothing without DEBUG.
    logged = [each.exc_info[0] for each in caplog.records if each.exc_info and "django" not in each.name]
    assert logged.count(ZeroDivisionError) == 1
    assert metrics.snapshot()["tenantfair_worker_events_total", (("event", "hook_error"),)] == 1


def test_a_receiver_of_an_enqueue_has_the_runs_tenant(install):
    install(signals.task_enqueued)

    with tenant("globex"), pytest.raises(ZeroDivisionError):
        echo.using(tenant="acme").enqueue()

    assert SEEN == [("acme", None)]


def test_a_cancel_is_announced_for_each_tenant_and_does_not_enter_the_callers_context_again(install):
    install(runs_cancelled)
    for owner in ("acme", "globex", "acme", runs.TENANTLESS):
        runs.enqueue(echo, tenant_id=owner)
    with tenant("globex"):
        runs.cancel_many(tenant_id="globex")
        runs.cancel_many(tenant_id=runs.ALL_TENANTS, task=echo)
    assert SEEN == [("globex", None), ("acme", "acme"), (None, None)]


def test_a_cancel_is_announced_even_if_the_context_cannot_be_entered(install):
    install(runs_cancelled), install((Backend, "on_entry"))
    runs.cancel(enqueue())
    assert SEEN[1:] == [("acme", None)]


@pytest.mark.parametrize(("called", "error"), [(echo, "ZeroDivisionError"), (broken, "ValueError")])
def test_an_error_on_leaving_the_context_is_stored_unless_the_task_has_failed(install, called, error):
    install((Backend, "on_exit")), install(signals.task_finished)
    run_id = enqueue(called, retry_limit=0)
    drain()
    run = runs.get(run_id)
    assert (run.state, run.errors[-1]["exception_class_path"]) == ("failed", f"builtins.{error}")
    assert set(SEEN) == {("acme", "acme")}
