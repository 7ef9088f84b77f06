"""An `on_commit()` callback has the tenant of the block that adds it, in a `TestCase` as in production."""

from functools import partial
from unittest.mock import patch

import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django.db import connection, transaction
from django.test import override_settings

from tenantfair import task
from tenantfair.compat import signals
from tenantfair.middleware import TenantMiddleware
from tenantfair.tenants import chosen_tenant, current_tenant, tenant
from tenantfair.testing import drain

seen = []


def later(request=None):
    transaction.on_commit(lambda: seen.append(current_tenant()))


@task
def parent():
    later()


def request(view, call=lambda middleware: middleware):
    with override_settings(TENANTFAIR={"TENANT_FROM_REQUEST": "builtins.str"}):
        call(TenantMiddleware(view))("acme")


@override_settings(TASKS={"default": {"BACKEND": "tenantfair.immediate.ImmediateBackend"}})
def at_once():
    parent.using(tenant="acme").enqueue()


def after_a_block(request):
    with tenant("globex"), transaction.atomic():
        later()
        transaction.set_rollback(True)
    later()


def with_receiver(request):
    signals.task_enqueued.connect(receiver := lambda **_: later())
    try:
        parent.using(tenant="globex").enqueue()
    finally:
        signals.task_enqueued.disconnect(receiver)


WAYS = {
    "a view": (lambda: request(later), "acme"),
    "an async view": (lambda: request(sync_to_async(later), async_to_sync), "acme"),
    "a task": (lambda: (parent.using(tenant="acme").enqueue(), drain()), "acme"),
    "an immediate task": (at_once, "acme"),
    "a block in a view": (lambda: request(tenant("globex")(later)), "globex"),
    "a block in a transaction": (lambda: request(transaction.atomic(tenant("globex")(later))), "globex"),
    "nested blocks": (transaction.atomic(tenant("acme")(tenant("globex")(later))), "globex"),
    "after a block": (lambda: request(transaction.atomic(after_a_block)), "acme"),
    "a receiver of an enqueue": (lambda: request(transaction.atomic(with_receiver)), "globex"),
    "a transaction around the request": (transaction.atomic(lambda: request(later)), None),
    "a callback's callback": (lambda: request(lambda _: transaction.on_commit(later)), "acme"),
}


@pytest.mark.parametrize(
    "commits", [pytest.param(each, marks=pytest.mark.django_db(transaction=each)) for each in (True, False)]
)
@pytest.mark.parametrize("way", WAYS)
def test_the_callback_has_the_tenant_of_its_block(django_capture_on_commit_callbacks, way, commits):
    act, expected = WAYS[way]
    seen.clear()
    with django_capture_on_commit_callbacks(execute=not commits):
        act()
    assert seen == [expected]


def test_a_test_still_recognizes_its_callback(db, django_capture_on_commit_callbacks):
    with django_capture_on_commit_callbacks() as callbacks, tenant("acme"):
        transaction.on_commit(callback := partial(later, 7))
    assert (callbacks, callbacks[0].args) == ([callback], (7,))
    assert isinstance(callbacks[0], partial)
    assert (repr(callbacks[0]), callbacks[0].__module__) == (repr(callback), "functools")


@task
def enters_a_schema():
    def callback():
        with patch.object(connection, "tenant", "globex", create=True):  # as schema_context() does
            seen.append(chosen_tenant())
        seen.append(chosen_tenant())

    transaction.on_commit(callback)


def test_a_schema_that_the_callback_enters_wins_over_the_runs_tenant(db, django_capture_on_commit_callbacks):
    seen.clear()
    enters_a_schema.using(tenant="acme").enqueue()
    with django_capture_on_commit_callbacks(execute=True):
        drain()
    assert seen == [None, "acme"]
