"""Every page and action works under the admin themes that replace Django's templates."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.install.project import postgresql, require, run

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

URLS = """
from django.apps import apps
from django.contrib import admin
from django.urls import include, path

urlpatterns = [path("admin/", admin.site.urls)]
if apps.is_installed("grappelli"):
    urlpatterns.append(path("grappelli/", include("grappelli.urls")))
"""

ON_DJANGOS_BASE = """
from django.contrib import admin
from tenantfair import admin as ours, models

for name in ("Run", "Partition", "PeriodicTask", "Policy"):
    admin.site.unregister(getattr(models, name))
    bases = (getattr(ours, f"{name}AdminMixin"), admin.ModelAdmin)
    admin.site.register(getattr(models, name), type(f"{name}Admin", bases, {}))
"""

VISIT = """
from django.conf import settings
from tenantfair import policy
from tests.admin.test_pages import every_page
from tests.support.admin_pages import *
from tests.support.factories import STATES, policy_in_force, run_in

call_command("check")
policy_in_force()
created = {state: run_in(state) for state in STATES}
run_in("queued", tenant_id=None)
policy.put_override("acme", 1)
client = person(*EVERYTHING)
assert len(list(every_page(client))) >= 20

listed = page_of(client.get(runs_url("?state=queued&scope=acme")))
assert str(created["queued"].run_id)[-8:] in listed.text
assert listed.fields["scope"][0] == "acme"
assert "In the order they become due." in listed.text
confirmation = runs_url("cancel-matching/?state=queued&scope=acme")
assert confirmation in listed.links
assert "1 run will be cancelled." in page_of(client.get(confirmation)).text
if "jazzmin" in settings.INSTALLED_APPS:
    search_form = client.get(runs_url("?state=queued&scope=acme")).content.split(b'id="changelist-search"')[1]
    assert Page(search_form.split(b"</form>")[0].decode()).fields == {"q": [""], "scope": ["acme"]}
assert "Cancel this run" in page_of(client.get(run_url(created["queued"].pk))).text
partitions = page_of(client.get(partitions_url()))
assert OVERVIEW_URL in partitions.links
assert partitions.fields["_selected_action"] == [" tenantless", "acme"]
assert "Runs of this tenant" in page_of(client.get(partition_url("acme"))).text
assert 'name="_pause"' in client.get(partition_url("acme")).text

client.post(runs_url(), {"action": "cancel_runs", "_selected_action": created["queued"].pk, "post": "yes"})
client.post(partition_url("acme"), {"max_active": 4, "expected_version": 1})
assert (policy.inspect("acme").queued, policy.inspect("acme").cap) == (0, 4)

from tests.support.factories import worker_status

held = created["claimed"]
worker = worker_status(worker_id=held.claimed_by, run_ids=[str(held.run_id)])
client = person("view_workerstatus", "view_run", name="on call")
assert "Running longest" in page_of(client.get("/admin/tenantfair/workerstatus/")).text
assert run_url(held.pk) in page_of(client.get(f"/admin/tenantfair/workerstatus/{worker.pk}/change/")).links

from tests.admin.test_periodic import ALL, TYPED, url

client = person(*ALL, name="planner")
assert "bad hour" in page_of(client.post(url("add"), TYPED | {"cron": "0 24 * * *"})).text
edited = client.post(url("add"), TYPED | {"_continue": "1"}, follow=True)
assert page_of(edited).fields["cron"] == ["0 6 * * *"]
assert "daily" in page_of(client.get(url("changelist"))).text

from tenantfair.models import Batch

batch = Batch.objects.create(scope_key="acme", unfinished=1)
client = person("view_batch", "cancel_run", name="support")
assert "0 of 1 ended" in page_of(client.get("/admin/tenantfair/batch/?state=open&scope=acme")).text
assert "Cancel this batch" in page_of(client.get(f"/admin/tenantfair/batch/{batch.pk}/change/")).text
"""


@pytest.mark.parametrize(
    ("theme", "setup"),
    [("unfold", ""), ("unfold", ON_DJANGOS_BASE), ("jazzmin", ""), ("grappelli", "")],
    ids=["unfold", "unfold with Django's base class", "jazzmin", "grappelli"],
)
def test_every_page_works(tmp_path: Path, theme: str, setup: str) -> None:
    require(theme)
    (tmp_path / "project_urls.py").write_text(URLS)
    settings = f"""
        DATABASES = {{"default": {postgresql()}}}
        INSTALLED_APPS = ["{theme}", *INSTALLED_APPS]
        ROOT_URLCONF = "project_urls"
    """

    run(tmp_path, settings, setup + VISIT)
