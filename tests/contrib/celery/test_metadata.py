"""Celery's tasks get metadata as any run does, and pass it along their canvas."""

import pytest
from celery import chord

from tenantfair import current_metadata, metadata
from tenantfair.models import Run
from tenantfair.tenants import tenant
from tenantfair.testing import drain
from tests.contrib.celery.stored import app, calls, stored_project  # noqa: F401
from tests.support.admin_pages import page_of, person, run_url

pytestmark = pytest.mark.django_db(transaction=True)


@app.task(name="read_metadata", bind=True)
def read(self, *args, retries=0, customer=None):
    calls.append(current_metadata().get("language"))
    if self.request.retries < retries:
        raise self.retry(countdown=1)
    if customer:
        with tenant(customer):
            read.delay()


@pytest.mark.parametrize(
    ("canvas", "seen"),
    [
        (lambda: read.s(retries=1), ["fr"] * 2),
        (lambda: read.s() | read.s(), ["fr"] * 2),
        (lambda: chord([read.s(), read.s()], read.s()), ["fr"] * 3),
        (lambda: read.s(customer="globex"), ["fr", None]),
    ],
    ids=["retry", "chain", "chord", "another tenant"],
)
def test_it_follows_the_canvas_but_reaches_no_other_tenant(canvas, seen):
    with metadata(language="fr"):
        canvas().delay()

    drain(now="5m")

    assert calls == seen


def test_the_error_callback_of_a_poisoned_task_gets_it():
    with metadata(language="fr"):
        read.apply_async(link_error=read.si())
    Run.objects.update(claim_attempts=100)

    drain()

    assert calls == ["fr"]


def test_the_admin_shows_it():
    with metadata(language="fr"):
        read.delay()

    page = person("view_run", "view_payload").get(run_url(Run.objects.get().pk))

    assert 'Metadata: { "language": "fr" }' in page_of(page).text
