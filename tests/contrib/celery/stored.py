"""A Celery project that keeps its results in tenantfair. Its tasks note their calls in `calls`."""

import pytest
from celery import Celery, Task, chain, group
from celery.exceptions import Ignore
from django.db import transaction

from tenantfair import claim, policy
from tenantfair.execution import execute
from tenantfair.execution.context import LeaseMonitor
from tenantfair.tenants import current_tenant, tenant
from tests.support.worker_parts import Gates

app = Celery("stored", broker="tenantfair://", backend="tenantfair://", set_as_current=False)

calls = []
# The words for which `fragile` fails.
broken = set()
gates = Gates()


@pytest.fixture(autouse=True)
def stored_project(celery_project):
    """Enable this project, with `acme` as the current tenant."""
    celery_project["APP"] = f"{__name__}.app"
    before = dict(app.conf.changes)
    app.set_current()
    calls.clear()
    broken.clear()
    with tenant("acme"):
        yield
    app.conf.changes.clear()
    app.conf.changes.update(before)
    configure()


def configure(**options):
    """Change the app's configuration, which a result backend reads when it is made."""
    app.conf.update(options)
    app._local.backend = None
    for task in app.tasks.values():
        task._backend = None


@pytest.fixture(params=["tenantfair", "file"])
def any_backend(request, stored_project, tmp_path):
    """Use our result backend, and then one that joins chords by `celery.chord_unlock`."""
    urls = {"file": f"file://{tmp_path}", "tenantfair": "tenantfair://"}
    configure(result_backend=urls.get(request.param, request.param))
    return request.param


def attempt():
    """Execute the next run and return the outcome, which is not stored, as when a worker is killed."""
    policy.synchronize()
    lease = claim.claim_due(1, allow_in_transaction=True).leases[0]
    return execute(lease, monitor=LeaseMonitor())


@app.task(name="echo")
def echo(value=None):
    calls.append((current_tenant(), value))
    return value


@app.task(name="silent", ignore_result=True)
def silent(value):
    return value


@app.task(name="total")
def total(values):
    calls.append("total")
    return sum(values)


@app.task(name="fragile")
def fragile(word):
    if word in broken:
        raise ValueError(word)
    return word


@app.task(name="text")
def text(length, error=False):
    if error:
        raise ValueError("x" * length)
    return "x" * length


@app.task(name="second_time", bind=True)
def second_time(self, value):
    if not self.request.retries:
        raise self.retry(exc=KeyError(value), countdown=30)
    return value


@app.task(name="send")
def send(count):
    for number in range(count):
        echo.delay(number)


@app.task(name="report", bind=True, track_started=True)
def report(self, gate):
    gates.wait(f"{gate} started")
    with transaction.atomic():
        self.update_state(state="PROGRESS", meta={"done": 3})
        gates.wait(gate)
    return "reported"


@app.task(name="leave", bind=True)
def leave(self, state=None):
    if state is not None:
        self.update_state(state=state, meta={"left": True})
    raise Ignore


@app.task(name="wait_for")
def wait_for(other_tenant, queue=None):
    with tenant(other_tenant):
        result = echo.apply_async(["waited"], queue=queue)
    return result.get(disable_sync_subtasks=False)


@app.task(name="become", bind=True)
def become(self, how, *words):
    return self.replace({"chain": chain, "group": group}[how]([fragile.si(word) for word in words]))


@app.task(name="recruit", bind=True)
def recruit(self, value):
    self.add_to_chord(echo.s(value))
    return 0


@app.task(name="errback")
def errback(request, error, traceback):
    calls.append(f"errback {type(error).__name__}")


@app.task(name="grow", bind=True)
def grow(self, value, length):
    if not self.request.retries:
        self.retry(args=["x" * length, length] if length else None, countdown=0)
    return len(value)


class Quiet(Task):
    def on_replace(self, sig):
        sig.delay()
        raise Ignore


@app.task(name="become_quietly", bind=True, base=Quiet)
def become_quietly(self):
    return self.replace(fragile.si("a") | fragile.si("b"))


@app.task(name="pay", bind=True, max_retries=1)
def pay(self, retries, card):
    if self.request.retries < retries:
        self.retry()
    return "paid"
