"""A project that forgets the app in INSTALLED_APPS is told so."""

import runpy

import pytest
from django.core.exceptions import ImproperlyConfigured

from tenantfair import models
from tenantfair.backend import TenantFairBackend


@pytest.fixture(autouse=True)
def without_the_app(settings):
    settings.INSTALLED_APPS = []


def test_the_backends_check_names_the_setting():
    (finding,) = TenantFairBackend("default", {}).check()

    assert finding.id == "tenantfair.E103"
    assert "INSTALLED_APPS" in finding.hint


def test_importing_the_models_names_the_setting():
    with pytest.raises(ImproperlyConfigured, match='Add "tenantfair" to INSTALLED_APPS'):
        runpy.run_path(models.base.__file__)
