"""`DEFAULTS` is a table of values for ordinary settings."""

from ast import literal_eval

import pytest
from django.core import checks

from tenantfair import defaults
from tenantfair.conf import MAX_CAP
from tenantfair.models import Run
from tenantfair.worker import Worker
from tests.support.docs_pages import DOCS, table
from tests.support.tasks import echo
from tests.test_conf import reading


@pytest.mark.parametrize("version", defaults.BY_VERSION)
def test_it_equals_the_keys_that_the_reference_shows(version):
    so_far = [each for each in defaults.BY_VERSION if each <= version]
    rows = [row for each in so_far for row in table(DOCS / "reference/settings.md", f"Version {each}")]
    shown = {row[0].strip("`"): literal_eval(row[1].strip("`")) for row in rows}

    assert shown == defaults.BY_VERSION[version]
    assert reading(DEFAULTS=version) == reading(**shown) != reading(DEFAULTS=None) == reading()
    assert not shown.keys() & {"RETENTION", "DEFAULT_TIMEOUT"}


def test_an_explicit_key_wins_even_if_it_is_none():
    found = reading(DEFAULTS="0.6", CONCURRENCY=10, KEEP_PROGRESS=False, RESERVE=None)

    assert (found.concurrency, found.keep_progress, found.reserve, found.share) == (10, False, None, "slots")


def test_a_project_without_tenants_gets_no_cap():
    found = reading(DEFAULTS="0.6", TENANT_MODE="single")

    assert (found.default_max_active_runs, found.concurrency) == (MAX_CAP, 20)


@pytest.mark.parametrize("version", ["0.7", "0.6.0", "", 0.6, True, ["0.6"]])
def test_an_unknown_version_fails_the_system_check(settings, version):
    settings.TENANTFAIR = {"DEFAULTS": version}

    (error,) = (each for each in checks.run_checks() if each.id == "tenantfair.E001")
    assert 'must be "0.6"' in error.msg


@pytest.mark.parametrize(
    "keys",
    [
        {},
        {"TENANT_MODE": "single"},
        {"TENANT_MODE": "none"},
        {"TENANT_MODE": "single", "ENGINE": "fifo"},
        {"SHARE": "starts"},
        {"EVENT_LOOP": True},
        {"CONCURRENCY": 1},
    ],
    ids=str,
)
@pytest.mark.django_db(transaction=True)
def test_a_worker_completes_a_run(settings, keys):
    settings.TENANTFAIR = {"DEFAULTS": "0.9", **keys}
    echo.using(tenant=None if "TENANT_MODE" in keys else "acme").enqueue()

    assert Worker(until_idle=True).run() == 0
    assert Run.objects.get().status == "completed"
