"""A queue that a member of an enum names has that member's value as its name."""

import enum

import pytest
from celery import Celery
from kombu import Queue

from tenantfair.contrib.celery.queues import declared_queues, known_queue
from tenantfair.core.values import listed_queues
from tenantfair.worker.startup.declared_queues import all_but

NAMES = {"MAIL": "mail", "SLOW": "slow", "BULK": "bulk"}
pytestmark = pytest.mark.parametrize(
    "queues",
    [enum.StrEnum("Queues", NAMES), enum.Enum("Queues", NAMES, type=str)],
    ids=["StrEnum", "str, Enum"],
)


def nothing(): ...


@pytest.mark.filterwarnings("ignore:(?s).*task attribute is deprecated")
def test_in_celerys_settings_routes_and_tasks(queues):
    app = Celery(set_as_current=False)
    app.conf.update(task_queues=[Queue(queues.BULK)], task_routes={"routed": {"queue": queues.SLOW}})
    own, routed = (
        app.task(name=name, shared=False, **given)(nothing)
        for name, given in [("own", {"queue": queues.MAIL}), ("routed", {})]
    )

    assert sorted(map(str, declared_queues(app, [own, routed]))) == ["bulk", "mail", "slow"]
    assert [str(known_queue(app, task)) for task in (own, routed)] == ["mail", "slow"]


def test_in_the_queues_of_a_task_backend(queues, settings):
    settings.TENANTFAIR = {}
    settings.TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": list(queues)}}

    assert listed_queues() == {"mail", "slow", "bulk"}
    assert all_but(["slow"]) == ["bulk", "mail"]
