"""A query cache never serves the app's tables, or a check says how to stop it."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.install.project import postgresql, require, run

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

READS = """
from cachalot.settings import cachalot_settings
from django.contrib.auth.models import User
from django.db import connection
from django.test.utils import CaptureQueriesContext

from tenantfair import policy, testing
from tenantfair.backend import for_tenant
from tenantfair.models import Schedule
from tests.support.tasks import add

call_command("check")
policy.synchronize()
for _ in range(2):
    result = for_tenant(add, "acme").enqueue(1, 2)
    result.refresh()
    assert (result.status, Schedule.objects.get().unfinished_count) == ("READY", 1)
    testing.drain()
    result.refresh()
    assert (result.status, Schedule.objects.get().unfinished_count) == ("SUCCESSFUL", 0)
    cachalot_settings.reload()

with CaptureQueriesContext(connection) as queries:
    User.objects.count(), User.objects.count()
assert len(queries) == 1, "the project's own tables are still cached"
assert "django_migrations" in cachalot_settings.CACHALOT_UNCACHABLE_TABLES
"""


@pytest.mark.parametrize("apps", ["['cachalot', *INSTALLED_APPS]", "[*INSTALLED_APPS, 'cachalot']"])
def test_cachalot_needs_no_setting(tmp_path: Path, apps: str) -> None:
    require("cachalot")

    printed = run(tmp_path, f"DATABASES = {{'default': {postgresql()}}}\nINSTALLED_APPS = {apps}", READS)

    assert "no issues" in printed


@pytest.mark.parametrize(
    ("profiles", "passes"),
    [
        ({"*.*": {"ops": "all"}}, False),
        ({"tenantfair.run": {"ops": "get"}, "tenantfair.*": None}, False),
        ({"*.*": {"ops": "all"}, "tenantfair.*": None}, True),
        ({"*.*": {}}, True),
    ],
)
def test_cacheops_is_named_by_a_check(tmp_path: Path, profiles: dict[str, object], passes: bool) -> None:
    require("cacheops")
    # Switched off, so that it looks for no Redis server.
    settings = f"""
        INSTALLED_APPS += ["cacheops"]
        CACHEOPS, CACHEOPS_DEFAULTS, CACHEOPS_ENABLED = {profiles}, {{"timeout": 60}}, False
    """

    printed = run(tmp_path, settings, "call_command('check', tags=['tenantfair'])", succeeds=passes)

    assert ("(tenantfair.E010) CACHEOPS caches queries of" in printed) != passes
