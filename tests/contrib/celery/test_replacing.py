"""A task that has replaced itself ends with its replacement, whose last step runs once."""

from datetime import timedelta
from unittest.mock import patch

import pytest
from celery import Task, chord, group
from celery.exceptions import ChordError

from tenantfair import runs
from tenantfair.models import Run
from tenantfair.testing import drain
from tests.contrib.celery import stored
from tests.contrib.celery.stored import any_backend, app, become, broken, echo, stored_project  # noqa: F401
from tests.contrib.celery.test_backend import fresh, poison

pytestmark = pytest.mark.django_db(transaction=True)

LATER = timedelta(minutes=5)
BACKENDS = pytest.mark.parametrize("any_backend", ["tenantfair", "file", "disabled"], indirect=True)


def first_step():
    return Run.objects.filter(task_path="celery:fragile").earliest("pk").run_id


def unended():
    return Run.objects.filter(finished_at=None, poisoned_at=None).count()


@BACKENDS
@pytest.mark.parametrize("end", [runs.cancel, poison, lambda run_id: broken.add("a")])
def test_it_ends_when_a_step_has(any_backend, end):  # noqa: F811
    result = become.delay("chain", "a", "b")
    runs.finish([stored.attempt()])
    end(first_step())
    drain(now=LATER)
    assert unended() == 0
    assert any_backend == "disabled" or result.ready()


@pytest.mark.slow
@pytest.mark.parametrize("how", ["chain", "group"])
def test_a_chord_around_it_fails_when_a_step_is_cancelled(any_backend, how):  # noqa: F811
    result = chord([become.s(how, "a", "b")], echo.s())()
    runs.finish([stored.attempt()])
    runs.cancel(first_step())
    drain(now=timedelta(seconds=130))
    assert (type(result.result), unended()) == (ChordError, 0)


@pytest.mark.slow
@BACKENDS
def test_it_outwaits_a_slow_step(any_backend):  # noqa: F811
    result = become.delay("chain", "a", "b")
    runs.finish([stored.attempt()])
    Run.objects.filter(run_id=first_step()).update(queue_name="slow")
    drain(queues=["celery"], now=LATER)
    drain()
    assert (runs.get(result.id).state, Run.objects.count()) == ("completed", 2)


def test_a_last_step_that_comes_before_the_wait_is_taken_at_once():
    result = become.delay("chain", "a", "b")
    outcome = stored.attempt()
    drain()
    runs.finish([outcome])
    drain()
    assert fresh(result).state == "SUCCESS"


@BACKENDS
def test_an_operators_retry_of_the_failed_step_runs_the_last_one(any_backend):  # noqa: F811
    broken.add("a")
    result = become.delay("chain", "a", "b")
    drain(now=LATER)
    broken.clear()
    runs.retry(first_step())
    drain()
    assert (runs.get(result.id).state, unended()) == ("completed", 0)


def test_on_replace_may_raise_a_plain_ignore():
    result = stored.become_quietly.delay()
    drain()
    assert (fresh(result).state, Run.objects.count()) == ("SUCCESS", 2)


@pytest.mark.parametrize("stop", [app.control.revoke, runs.cancel], ids=["revoke", "cancel"])
def test_the_last_step_of_a_stopped_task_does_not_run(stop):
    result = become.delay("chain", "a", "b")
    runs.finish([stored.attempt()])
    stop(result.id)
    assert (len(drain()), runs.get(result.id).state) == (1, "cancelled")


@pytest.mark.slow
def test_a_repeated_step_does_not_run_the_last_one_again():
    become.delay("chain", "a", "b")
    runs.finish([stored.attempt()])
    crashed = stored.attempt()
    assert isinstance(drain()[-1], runs.Completed)
    runs.interrupt(crashed.lease.run_id)
    assert len(drain()) == 1


def gathered():
    return group(echo.si(1), echo.si(2)) | stored.total.s()


# In each, Celery moves the last step into the body of a chord.
SHAPES = {
    "two steps after a group": lambda: gathered() | echo.s(),
    "a step before": lambda: echo.si(0) | gathered() | echo.s(),
    "a chain as the body": lambda: chord([echo.si(1), echo.si(2)], stored.total.s() | echo.s()),
    "a chord in the body": lambda: chord([echo.si(0), echo.si(0)], echo.s() | gathered() | echo.s()),
    "one member": lambda: chord([echo.si(3)], stored.total.s() | echo.s()),
}
AROUND = {
    "alone": (lambda task: task, 3),
    "in a chain": (lambda task: task | echo.s(), 3),
    "in a chord": (lambda task: chord([task, echo.si(4)], stored.total.s()), 7),
}


@app.task(name="take_shape", bind=True)
def take_shape(self, shape):
    return self.replace(SHAPES[shape]())


@app.task(name="end_in_no_task", bind=True)
def end_in_no_task(self):
    return self.replace(chord([echo.si(1), echo.si(2)], group([])))


@pytest.mark.slow
def test_a_chord_whose_body_is_an_empty_group_ends(any_backend):  # noqa: F811
    results = [each.delay() for each in (end_in_no_task.si(), end_in_no_task.si() | echo.si(4))]

    for seconds in range(0, 50, 2):
        drain(now=timedelta(seconds=seconds))

    assert [(fresh(result).state, fresh(result).result) for result in results] == [
        ("SUCCESS", []),
        ("SUCCESS", 4),
    ]
    assert unended() == 0


@app.task(name="end_in_a_group", bind=True)
def end_in_a_group(self):
    return self.replace(gathered() | group(echo.s(), echo.s()))


@pytest.mark.slow
def test_a_group_at_the_end_of_a_chords_body_gives_its_results(any_backend):  # noqa: F811
    task = end_in_a_group.si
    results = [each.delay() for each in (task(), task() | echo.s(), chord([task(), echo.si(4)], echo.s()))]

    for seconds in range(0, 50, 2):
        drain(now=timedelta(seconds=seconds))

    assert [fresh(result).result for result in results] == [[3, 3], [3, 3], [[3, 3], 4]]
    assert unended() == 0


@pytest.mark.slow
@pytest.mark.parametrize("shape", SHAPES)
def test_it_ends_with_a_last_step_inside_the_body_of_a_chord(any_backend, shape):  # noqa: F811
    results = [(surround(take_shape.si(shape)).delay(), value) for surround, value in AROUND.values()]

    for seconds in range(0, 50, 2):
        drain(now=timedelta(seconds=seconds))

    assert [fresh(result).result for result, _ in results] == [value for _, value in results]
    assert unended() == 0


class Extending(Task):
    def replace(self, steps):
        return super().replace(group(steps) | stored.total.s() | echo.s())


@app.task(name="extend", bind=True, base=Extending)
def extend(self):
    return self.replace(steps=[echo.si(1), echo.si(2)])


@pytest.mark.slow
def test_a_projects_own_replace_comes_first():
    result = extend.delay()

    drain(now=LATER)

    assert (fresh(result).result, unended()) == (3, 0)


def test_a_test_can_patch_replace_and_undo_that():
    with patch.object(Task, "replace", return_value="patched"):
        patched = become.delay("chain", "a", "b")
        drain()
    real = become.delay("chain", "a", "b")
    drain()

    assert (fresh(patched).result, fresh(real).result) == ("patched", "b")
