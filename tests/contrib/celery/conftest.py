import pytest

from tenantfair import frameworks
from tests.contrib.celery import project


@pytest.fixture(autouse=True)
def celery_project(settings):
    """Enable the project of `project.py`, and return the options, which a test may change."""
    options = {"APP": "tests.contrib.celery.project.app"}
    settings.TENANTFAIR = {**settings.TENANTFAIR, "CELERY": options}
    frameworks.enabled()["celery"].ready()
    project.calls.clear()
    return options


@pytest.fixture
def conf():
    """The app's configuration. Changes are undone after the test."""
    before = dict(project.app.conf.changes)
    yield project.app.conf
    project.app.conf.changes.clear()
    project.app.conf.changes.update(before)
