"""The admin and the commands know a Celery task by its name, and its arguments as Celery shows them."""

from io import StringIO

import pytest
from django.core.management import call_command

from tenantfair import policy
from tenantfair.models import Run
from tenantfair.tenants import tenant
from tests.contrib.celery.project import note
from tests.support.admin_pages import page_of, run_url, runs_url

pytestmark = pytest.mark.django_db


def found(client, query):
    return len(client.get(runs_url(query)).context["cl"].result_list)


@pytest.mark.slow
def test_its_page_and_the_search_show_and_hide_the_same_arguments(admin_client):
    with tenant("acme"):
        note.apply_async(["Müller"], {"card": "hunter2"}, kwargsrepr="{'card': '***'}")

    text = page_of(admin_client.get(run_url(Run.objects.get().pk))).text

    assert (
        """Task: shop.note Tenant: acme Arguments: [ "Müller" ] Keyword arguments: {'card': '***'}""" in text
    )
    assert "hunter2" not in text
    assert [found(admin_client, f"?q={word}") for word in ("Müller", "card", "hunter2", "retries")] == [
        1,
        1,
        0,
        0,
    ]


@pytest.mark.parametrize("name", ["note", "shop.note", "celery:shop.note"])
def test_filters_take_each_of_its_names(admin_client, name):
    with tenant("acme"):
        note.delay()
    Run.objects.update(status="failed", wake_at=None, finished_at="2026-01-01T00:00Z")
    out = StringIO()

    assert found(admin_client, f"?task={name}") == found(admin_client, f"?task={name}&state=failed") == 1
    call_command("tenantfair_retry", "--task", name, "--noinput", stdout=out, stderr=StringIO())
    assert out.getvalue() == "retried 1 of 1 matching run\n"


@pytest.mark.parametrize("name", ["shop.note", "celery:shop.note"])
def test_it_is_paused_and_resumed_by_its_name(name):
    policy.synchronize()
    err = StringIO()
    call_command("tenantfair_caps", "pause", "--task", name, stdout=StringIO(), stderr=err)
    assert (policy.get_default().paused_tasks, err.getvalue()) == (("celery:shop.note",), "")

    assert policy.resume_task(name).paused_tasks == ()
