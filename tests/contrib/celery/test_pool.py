"""A Celery project's tasks run in processes, unless it chooses threads."""

import pytest
from django.core.checks import run_checks

from tenantfair.conf import get_settings
from tenantfair.exceptions import ConfigurationError
from tenantfair.worker import Worker
from tenantfair.worker.supervision.roles import _pool_options


@pytest.fixture
def size(settings, celery_project):
    """Return a function that gives the pool and the concurrency of a command."""

    def size(keys, **flags):
        settings.TENANTFAIR = {"CELERY": celery_project, **keys}
        flags = dict.fromkeys(["pool", "event_loop", "concurrency", "processes", "max_tasks"]) | flags
        pool = _pool_options(flags).get("pool", "threads")
        return pool, Worker(pool=pool, concurrency=flags["concurrency"]).config.concurrency

    return size


@pytest.mark.parametrize(
    ("keys", "flags", "expected"),
    [
        ({}, {}, ("processes", 8)),
        ({}, {"processes": 2}, ("processes", 8)),
        ({"CONCURRENCY": 20}, {}, ("processes", 20)),
        ({"CONCURRENCY": 100}, {"concurrency": 4}, ("processes", 4)),
        ({"CONCURRENCY": 100}, {"pool": "threads"}, ("threads", 100)),
        ({}, {"pool": "processes", "concurrency": 30}, ("processes", 30)),
        ({"POOL": "processes"}, {}, ("processes", 20)),
        ({"POOL": "threads"}, {}, ("threads", 20)),
        ({}, {"pool": "threads"}, ("threads", 20)),
        ({"EVENT_LOOP": True}, {}, ("threads", 20)),
        ({}, {"event_loop": True}, ("threads", 20)),
        ({"CELERY": None}, {}, ("threads", 20)),
    ],
)
def test_the_default_is_eight_processes_and_a_choice_keeps_its_size(size, keys, flags, expected):
    assert size(keys, **flags) == expected


@pytest.mark.parametrize(
    ("keys", "flags"),
    [({"CONCURRENCY": 21}, {}), ({}, {"concurrency": 21}), ({}, {"concurrency": 7, "processes": 3})],
)
def test_many_processes_need_a_chosen_pool(size, keys, flags):
    with pytest.raises(ConfigurationError, match=r'would start 21 of them\. Set TENANTFAIR\["POOL"\]'):
        size(keys, **flags)


def test_the_default_number_counts_for_each_of_several_workers(size):
    assert (
        size({}, processes=2)
        == size({"POOL": "processes", "CONCURRENCY": 8}, processes=8)
        == ("processes", 8)
    )
    with pytest.raises(ConfigurationError, match="would start 24 of them"):
        size({}, processes=3)


@pytest.mark.parametrize(("keys", "is_refused"), [({}, True), ({"POOL": "threads"}, False)])
def test_check_refuses_them_too_but_tasks_can_still_be_sent(settings, celery_project, keys, is_refused):
    settings.TENANTFAIR = {"CELERY": celery_project, "CONCURRENCY": 21, **keys}

    found = {message.id for message in run_checks(tags=["tenantfair"], databases=[])}

    assert ("tenantfair.E001" in found, get_settings().concurrency) == (is_refused, 21)
