"""What `argsrepr` and `kwargsrepr` hide reaches neither the admin nor the log."""

import logging
from datetime import timedelta

import pytest
from celery import chord

from tenantfair.models import Run
from tenantfair.testing import drain
from tests.contrib.celery import stored
from tests.contrib.celery.stored import stored_project  # noqa: F401
from tests.support.admin_pages import page_of, run_url

pytestmark = pytest.mark.django_db(transaction=True)

HIDDEN = {"kwargs": {"card": "hunter2"}, "kwargsrepr": "***"}


def pages(client):
    return "".join(page_of(client.get(run_url(run.pk))).text for run in Run.objects.all())


@pytest.mark.slow
def test_a_task_that_has_used_up_its_retries_shows_no_argument(admin_client, caplog):
    chord([stored.pay.signature(args=[9], **HIDDEN)], stored.echo.s())()
    drain(now=timedelta(hours=1))
    logged = "".join(map(logging.Formatter().format, caplog.records))
    for text in (logged, pages(admin_client)):
        assert ("MaxRetriesExceededError" in text, "hunter2" in text) == (True, False)


def test_a_chords_body_and_an_extended_result_show_no_argument(admin_client):
    stored.configure(result_extended=True)
    stored.pay.apply_async([0], **HIDDEN)
    chord([stored.echo.s()], stored.pay.signature(args=[0], immutable=True, **HIDDEN))()
    drain()
    text = pages(admin_client)
    assert ('Result: "paid"' in text, "hunter2" in text) == (True, False)
