"""A canvas in which a key would do harm is refused when it is sent, and none of its steps is stored."""

import pytest
from celery import chain, chord, group

from tenantfair.contrib.celery.exceptions import NotSupported
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.contrib.celery.keyed import (
    app,
    become,
    become_once,
    billed,
    book,
    calls,
    keyed_project,  # noqa: F401
    plain,
    remind,
)

pytestmark = pytest.mark.django_db(transaction=True)


def step():
    return plain.si("step")


def unique():
    return remind.si(1, "unique")


FOLLOWED = {
    "a chain's first step": lambda: chain(unique(), step()),
    "a chain's middle step": lambda: chain(step(), unique(), step()),
    "a long chain's middle step": lambda: chain(step(), step(), unique(), step(), step()),
    "a task with a link": lambda: unique().set(link=step()),
    "a chain's last step with a link": lambda: chain(step(), unique().set(link=step())),
    "a link's link": lambda: step().set(link=unique().set(link=step())),
    "a chain as an error callback": lambda: step().set(link_error=chain(unique(), step())),
    "a chord's member": lambda: chord([step(), unique()], step()),
    "the end of a chord's member": lambda: chord([step(), chain(step(), unique())], step()),
    "a later chord's member": lambda: chain(step(), group(step(), unique()), step()),
    "a chord's body that is followed": lambda: chain(chord([step(), step()], unique()), step()),
    "a step in a group's last chain": lambda: group(step(), chain(step(), unique(), step())),
}
LAST = {
    "a chain's last step": lambda: chain(step(), step(), unique()),
    "a link": lambda: step().set(link=unique()),
    "a chord's body": lambda: chord([step(), step()], unique()),
    "a member of a chain's last group": lambda: chain(step(), group(step(), unique())),
    "a task with an error callback": lambda: unique().set(link_error=step()),
    "a step after a replaced task": lambda: chain(become.si(chain(step(), step())), unique()),
    "a step after a task that a group replaces": lambda: chain(become.si(group(step(), step())), unique()),
}


@pytest.mark.parametrize("shape", FOLLOWED)
def test_nothing_can_follow_a_task_with_a_unique_key(shape):
    with pytest.raises(NotSupported, match="remind has a unique_key, which drops calls"):
        FOLLOWED[shape]().delay()

    assert not Run.objects.exists()


@pytest.mark.parametrize("shape", LAST)
def test_such_a_task_can_come_last(shape):
    LAST[shape]().delay()
    drain()

    assert calls.count((1, "unique")) == 1


@pytest.mark.parametrize("before", [[], [step()]])
def test_a_serial_key_takes_no_countdown(before):
    with pytest.raises(NotSupported, match="no countdown"):
        chain(*before, book.si(1, "late").set(countdown=5)).delay()

    assert not Run.objects.exists()


def test_another_backend_cannot_give_a_duplicate_its_result(tmp_path):
    app.conf.result_backend = f"file://{tmp_path}"

    with pytest.raises(NotSupported, match="needs ignore_result"):
        chain(step(), unique()).delay()
    remind.apply_async([1], ignore_result=True)

    assert Run.objects.count() == 1


@pytest.mark.parametrize(
    ("task", "replacement", "words"),
    [
        (become, unique, "part of a task's replacement"),
        (become, lambda: chain(step(), book.si(1, "entry")), "part of a task's replacement"),
        (become, lambda: chord([step(), step()], unique()), "part of a task's replacement"),
        (become_once, lambda: chain(step(), step()), "only a single task can replace it"),
    ],
)
def test_a_replacement_that_cannot_keep_a_key_fails_its_task_before_any_step(task, replacement, words):
    result = task.delay(replacement())
    drain(raise_errors=False)

    with pytest.raises(NotSupported, match=words):
        result.get()
    assert calls == []


IN_ONE_RUN = {
    "map": lambda task: task.map([1, 2]),
    "starmap": lambda task: task.starmap([(1,), (2,)]),
    "chunks": lambda task: task.chunks([(1,), (2,)], 1),
}


@pytest.mark.parametrize("task", [billed, book, remind], ids=["tenant", "serial_key", "unique_key"])
@pytest.mark.parametrize("is_later", [False, True])
@pytest.mark.parametrize("shape", IN_ONE_RUN)
def test_a_task_with_an_option_is_not_called_within_another_tasks_run(shape, is_later, task):
    many = IN_ONE_RUN[shape](task)

    with pytest.raises(NotSupported, match="send a group of its calls"):
        (chain(step(), many) if is_later else many).apply_async()

    assert not Run.objects.exists()


@pytest.mark.parametrize("shape", IN_ONE_RUN)
def test_a_plain_task_still_is(shape):
    IN_ONE_RUN[shape](plain).apply_async()
    drain()

    assert calls == [1, 2]


def test_a_plain_task_can_be_sent_in_a_format_that_only_workers_accept():
    sent = plain.apply_async([1], serializer="pickle")

    assert str(Run.objects.get().run_id) == sent.id
