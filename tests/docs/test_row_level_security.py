"""The recipe for row-level security, under a real policy."""

import re
import sys
from contextlib import contextmanager

import pytest
from celery.signals import task_revoked
from django.db import connection, transaction
from django.http import JsonResponse
from django.urls import path

from tenantfair import policy, runs, task
from tenantfair.signals import runs_cancelled
from tenantfair.tenants import tenant
from tenantfair.worker import Worker
from tests.contrib.celery.conftest import celery_project  # noqa: F401 - a fixture
from tests.contrib.celery.project import note
from tests.docs.test_recipes import files_of
from tests.support.docs_pages import DOCS, section

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]


@task
def visible():
    with transaction.atomic(), connection.cursor() as cursor:
        cursor.execute("SET LOCAL ROLE pg_read_all_data")  # policies do not bind the tests' superuser
        cursor.execute("SELECT account FROM invoice")
        accounts = [account for (account,) in cursor]
        transaction.set_rollback(True)
    return accounts


def stop(request, how, run_id):
    sys.modules["shop.security"].set_account("acme")
    if how == "cancel":
        runs.cancel(run_id)
    else:
        note.AsyncResult(run_id).revoke()
    return JsonResponse({"visible": visible.call()})


def stop_locally(request, run_id):
    with connection.cursor() as cursor:
        cursor.execute("SET LOCAL shop.account = 'acme'")
    note.AsyncResult(run_id).revoke()
    return JsonResponse({"visible": visible.call()})


urlpatterns = [path("locally/<run_id>", stop_locally), path("<how>/<run_id>", stop)]


@pytest.fixture(autouse=True)
def secured(celery_project, settings):  # noqa: F811
    settings.ROOT_URLCONF = __name__
    rule = re.search(r"`(USING .*?)`", section(DOCS / "tasks/recipes.md", "Row-level security"))[1]
    with connection.cursor() as cursor:
        cursor.execute("CREATE TABLE invoice AS SELECT unnest(ARRAY['acme', 'globex']) AS account")
        cursor.execute(f"ALTER TABLE invoice ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON invoice {rule}")
    with files_of("tasks/recipes.md", "Row-level security"):
        policy.synchronize()
        yield
    with connection.cursor() as cursor:
        cursor.execute("DROP TABLE invoice")
    connection.close()


@contextmanager
def receiving():
    def receiver(**_):
        heard.extend(visible.call())

    heard = []
    for signal in (runs_cancelled, task_revoked):
        signal.connect(receiver)
    try:
        yield heard
    finally:
        for signal in (runs_cancelled, task_revoked):
            signal.disconnect(receiver)


def test_each_task_sees_only_its_tenants_rows():
    ids = [runs.enqueue(visible, tenant_id=each) for each in ("acme", "globex", runs.TENANTLESS)]

    Worker(until_idle=True, concurrency=1).run()

    assert [runs.get(each).result for each in ids] == [["acme"], ["globex"], []]


@pytest.mark.parametrize("is_atomic", [False, True])
@pytest.mark.parametrize("owner", ["acme", "globex"])
@pytest.mark.parametrize("how", ["cancel", "revoke"])
def test_the_caller_keeps_its_tenant(client, monkeypatch, how, owner, is_atomic):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", is_atomic)
    with tenant(owner):
        run_id = note.delay().id

    with receiving() as heard:
        assert client.get(f"/{how}/{run_id}").json()["visible"] == visible.call() == ["acme"]

    assert (set(heard), runs.get(run_id).state) == ({owner}, "cancelled")


@pytest.mark.parametrize("owner", ["acme", "globex"])
def test_an_account_that_was_set_locally_ends_with_its_request(client, monkeypatch, owner):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
    with tenant(owner):
        run_id = note.delay().id

    with receiving() as heard:
        assert client.get(f"/locally/{run_id}").json()["visible"] == ["acme"]

    assert (set(heard), visible.call()) == ({owner}, [])
