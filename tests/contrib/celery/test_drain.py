"""The options of `drain()` work for Celery's tasks."""

import pytest
from celery import Celery

from tenantfair.testing import drain
from tests.contrib.celery import project

pytestmark = pytest.mark.django_db


@pytest.fixture
def app(monkeypatch):
    monkeypatch.setattr(
        project, "app", app := Celery("drained", broker="tenantfair://", set_as_current=False)
    )
    return app


def test_a_countdown_counts_from_the_simulated_time(app):
    @app.task(name="remind", shared=False)
    def remind():
        remind.apply_async(countdown=3600)

    remind.delay()
    assert len(drain(now="150min")) == 3


@pytest.mark.parametrize("retried", [(), (KeyError,)], ids=["failure", "retry"])
def test_the_tasks_own_exception_is_raised(app, retried):
    @app.task(name="flaky", shared=False, autoretry_for=retried)
    def flaky():
        raise KeyError("why")

    flaky.delay()
    with pytest.raises(KeyError, match="why"):
        drain(raise_errors=True)
