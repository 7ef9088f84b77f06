"""An operator sees a Celery run's arguments as the caller wrote them, and no pickle is loaded for that."""

from uuid import UUID

import pytest

from tenantfair import frameworks, runs
from tests.contrib.celery.project import calls, note
from tests.contrib.celery.test_attempts import Noted

pytestmark = pytest.mark.django_db


def shown(result):
    run = runs.get(result.id)
    return frameworks.shown_arguments(run.task_path, run.args, run.kwargs)


def test_json_is_decoded_in_full():
    text = "ü" * 2000
    assert shown(note.delay(text, [1, None], invoice=4711)) == ([text, [1, None]], {"invoice": 4711})


def test_other_types_are_shown_as_python_writes_them():
    assert shown(note.delay(UUID(int=1), n=1)) == (f"({UUID(int=1)!r},)", {"n": 1})


def test_what_the_caller_hides_stays_hidden():
    assert shown(note.apply_async((1,), {"password": "s3cret"}, kwargsrepr="{...}")) == ([1], "{...}")


def test_a_pickle_is_not_loaded_even_if_the_app_accepts_it(conf):
    conf.accept_content = ["pickle"]
    args, _ = shown(note.apply_async((Noted(),), serializer="pickle"))
    assert ("Noted object" in args, calls) == (True, [])


@pytest.mark.parametrize("args", [[], [{}], [{"headers": "["}], "text", [{"headers": "7", "body": ""}]])
def test_a_damaged_message_is_shown_as_it_is_stored(args):
    assert frameworks.shown_arguments("celery:shop.note", args, {}) == (args, {})
