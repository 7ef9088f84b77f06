"""What `check --deploy` adds."""

import psycopg
import pytest
from django.core.checks import run_checks
from django.core.checks.registry import registry

from tenantfair import checks

# Django's checks of the models ask for the server's version.
pytestmark = pytest.mark.django_db

READY = {"DEFAULT_MAX_ACTIVE_RUNS": 7, "RETENTION": {"completed": "7d"}, "DEFAULT_TIMEOUT": "30min"}


def found(*, deploy):
    return [
        each.id for each in run_checks(include_deployment_checks=deploy) if each.id.startswith("tenantfair.")
    ]


@pytest.mark.parametrize(
    ("changes", "driver", "ids"),
    [
        ({}, "binary", []),
        ({"RETENTION": None}, "c", ["tenantfair.W009"]),
        ({"RETENTION": {"failed": "90d"}}, "c", ["tenantfair.W009"]),
        ({"DEFAULT_TIMEOUT": None}, "c", ["tenantfair.W010"]),
        ({}, "python", ["tenantfair.W011"]),
    ],
)
def test_only_the_deployment_check_names_what_production_lacks(settings, monkeypatch, changes, driver, ids):
    settings.TENANTFAIR = READY | changes
    monkeypatch.setattr(psycopg.pq, "__impl__", driver)

    assert (found(deploy=True), found(deploy=False)) == (ids, [])


def test_a_project_that_had_psycopg2_hears_of_the_slow_driver_at_once(monkeypatch, tmp_path):
    (tmp_path / "psycopg2.py").touch()
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(registry, "registered_checks", set())
    checks.register_checks()

    monkeypatch.setattr(psycopg.pq, "__impl__", "binary")
    assert found(deploy=False) == []
    monkeypatch.setattr(psycopg.pq, "__impl__", "python")
    assert found(deploy=False) == ["tenantfair.W011"]


def test_invalid_settings_are_reported_once(settings):
    settings.TENANTFAIR = READY | {"EVENT_LOOP_CONNECTIONS": 0}

    assert found(deploy=True) == ["tenantfair.E001"]
