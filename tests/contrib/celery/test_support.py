"""Each setting of the installed Celery, and each option of its tasks, has one row in the table."""

import inspect
import re
from fnmatch import fnmatchcase

import pytest
from celery import Celery, Task
from celery.app import autoretry, task
from celery.app.defaults import DEFAULTS

from tenantfair.contrib.celery.support import ROWS, without_effect
from tests.contrib.celery.unreported import HONOURED, MEANINGLESS

CHECKED = [row for row in ROWS if row.is_used]


def options():
    attributes = {
        name
        for name, value in vars(Task).items()
        if not (name.startswith("_") or callable(value) or hasattr(value, "__get__"))
    }
    retrying = re.findall(r"getattr\(\s*task,\s*'(\w+)'", inspect.getsource(autoretry))
    assert "retry_backoff" in retrying
    sending = task.extract_exec_options(None)
    return {*attributes, *dict(Task.from_config), *retrying, *sending} - {"from_config", "request_stack"}


@pytest.mark.parametrize(("field", "names"), [("settings", DEFAULTS), ("options", options())])
def test_each_name_of_celerys_has_exactly_one_row(field, names):
    patterns = [pattern for row in (*ROWS, *HONOURED, MEANINGLESS) for pattern in getattr(row, field).split()]

    assert [name for name in names if sum(fnmatchcase(name, each) for each in patterns) != 1] == []


def reported(**conf):
    app = Celery(broker="tenantfair://", backend="tenantfair://", set_as_current=False)
    app.conf.update(conf)
    return [hint for _, hint in without_effect(app, [app.task(name="shop.job", shared=False)(options)])]


def test_celerys_defaults_are_not_reported():
    assert reported() == reported(task_acks_late=True, task_reject_on_worker_lost=True) == []


def test_acks_late_alone_is_reported_because_celery_would_not_repeat_a_crashed_task():
    (hint,) = reported(task_acks_late=True)

    assert "a dead worker's task starts again" in hint


@pytest.mark.parametrize(
    ("name", "row"),
    [
        pytest.param(name, row, id=name)
        for row in CHECKED
        for name in row.settings.split()
        if name in DEFAULTS
    ],
)
def test_each_reported_setting_is_reported_once_it_is_changed(settings, name, row):
    settings.TENANTFAIR = settings.TENANTFAIR | {"POOL": "threads"}

    late = {"task_acks_late": True, "task_reject_on_worker_lost": True}

    assert reported(**late | {name: False if row.options else 7}) == [row.hint]
