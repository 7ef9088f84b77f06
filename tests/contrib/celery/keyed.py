"""A Celery project whose tasks have tenantfair's own options."""

from functools import partial

import pytest
from celery import Celery

from tenantfair.exceptions import RetryAfter
from tenantfair.tenants import current_tenant, tenant_from

app = Celery("keyed", broker="tenantfair://", backend="tenantfair://", set_as_current=False)
task = partial(app.task, shared=False)
calls = []


@pytest.fixture(autouse=True)
def keyed_project(celery_project):
    """Enable this project, with `acme` as the tenant of the request."""
    celery_project["APP"] = f"{__name__}.app"
    before = dict(app.conf.changes)
    app.set_current()
    calls.clear()
    with tenant_from("acme"):
        yield
    app.conf.changes.clear()
    app.conf.changes.update(before)


@task(name="plain")
def plain(value=None):
    calls.append(value)
    return value


@task(name="billed", bind=True, tenant=lambda account, number=0: account)
def billed(self, account, number=0):
    calls.append(current_tenant())
    return account


@task(name="remind", unique_key=lambda chat, text="": chat)
def remind(chat, text=""):
    calls.append((chat, text))
    return text


@task(name="reindex", unique_key=lambda page: page, debounce="10s")
def reindex(page):
    calls.append(page)
    return page


@task(name="book", serial_key=lambda account, entry: account, bind=True, max_retries=1)
def book(self, account, entry):
    calls.append(entry)
    if entry == "refused" and not self.request.retries:
        raise self.retry(countdown=30)
    return entry


@task(name="save", unique_key=lambda row, then=None: row)
def save(row, then=None):
    """Send a call with its own key, as a receiver of `post_save` would."""
    calls.append((row, then))
    save.delay(row)


@task(name="turn into", bind=True)
def become(self, signature):
    return self.replace(app.signature(signature))


@task(name="turn once into", bind=True, unique_key=lambda signature: 1)
def become_once(self, signature):
    return self.replace(app.signature(signature))


def _refuse(name, refusals, wait, hold):
    calls.append(name)
    if calls.count(name) <= refusals:
        raise RetryAfter(wait, hold=hold)
    return name


@task(name="call", max_retries=2)
def call(name, refusals=0, wait="30s", hold=False):
    return _refuse(name, refusals, wait, hold)


@task(name="call with autoretry", max_retries=2, autoretry_for=[Exception], default_retry_delay=9999)
def call_with_autoretry(name, refusals=0, wait="30s", hold=False):
    return _refuse(name, refusals, wait, hold)
