"""Refuses a call or a canvas in which a task's key cannot be kept, before any of its steps is stored."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from celery import Celery
from kombu.exceptions import KombuError

from tenantfair.contrib.celery import canvas, current, options, own_options
from tenantfair.contrib.celery.exceptions import NotSupported
from tenantfair.contrib.celery.messages import Message

# These of Celery's own tasks call another task's function themselves, many times in one run.
_CALLING: Final = ("celery.map", "celery.starmap", "celery.chunks")


def require_fit(app: Celery, message: Message) -> None:
    """Raise `NotSupported` if a key of this task, or of one that is to follow it, would do harm."""
    attempt = current.attempt.get()
    # The members' messages have carried a chord's body, so that has been examined.
    if not own_options.are_used(app) or message.is_join or (attempt and attempt.message.is_join):
        return
    is_replacement = attempt is not None and message.nesting > attempt.message.nesting
    if current.of_task(message.task_id) and not is_replacement:
        return  # a retry, with which the same run goes on
    signatures = _signatures(app, message)
    for step, is_followed in canvas.with_followers(signatures):
        _require_step_fits(step, own_options.find(app, step["task"]), is_followed=is_followed)
        if step["task"] in _CALLING:
            _require_plain(app, step.get("kwargs", {}).get("task"))
    if attempt is not None and is_replacement:
        _require_replacement_fits(app, attempt, message, signatures)


def keeps_result(app: Celery, task: object, call: Mapping[str, Any]) -> bool:
    """Return whether a caller can ask for the result of a call with these options or headers."""
    is_ignored = call.get("ignore_result", getattr(task, "ignore_result", False))
    return not is_ignored and app.conf.result_backend not in (None, "", "disabled")


def takes_lock(task: object) -> bool:
    """Return whether the task's base class takes a lock of its own when the task is sent."""
    packages = {base.__module__.partition(".")[0] for base in type(task).__mro__}
    return bool(packages & {"celery_once", "celery_singleton"})


def _signatures(app: Celery, message: Message) -> list[Mapping[str, Any]]:
    """Return the message as a signature, and the body of its chord if it has one."""
    try:
        _, kwargs, embedded = message.decode(app)
    except KombuError:  # the app need not accept what it sends
        kwargs, embedded = {}, {}
    given = {name: message.headers.get(name) for name in ("eta", "ignore_result")}
    given |= {"link": embedded.get("callbacks"), "link_error": embedded.get("errbacks")}
    given |= {"chain": embedded.get("chain"), "chord": (body := embedded.get("chord"))}
    own = {"task": message.name, "kwargs": kwargs, "options": given | {"task_id": message.task_id}}
    return [own, *filter(None, [body])]


def _require_plain(app: Celery, called: Mapping[str, Any] | None) -> None:
    if called and own_options.has_any(own_options.find(app, name := called["task"])):
        raise NotSupported(
            f"{name} has a key or a tenant option, which map(), starmap() and chunks() would ignore:"
            " send a group of its calls"
        )


def _require_step_fits(step: Mapping[str, Any], task: Any, *, is_followed: bool) -> None:
    name, given = step["task"], step.get("options", {})
    own = own_options.task_with_options(name, task).options
    if own.serial_key and (given.get("eta") or given.get("countdown")):
        raise NotSupported(
            f"{name} has a serial_key, so it takes no countdown or eta: later calls would wait"
        )
    if own.unique_key is None:
        return
    if is_followed:
        raise NotSupported(
            f"{name} has a unique_key, which drops calls, so no step, link or chord can follow"
        )
    if options.has_other_backend() and keeps_result(task.app, task, given):
        raise NotSupported(f"{name} has a unique_key, so it needs ignore_result or the backend {options.URL}")
    if takes_lock(task):
        raise NotSupported(f"{name} has a unique_key, so a dropped call would keep its base class's lock")


def _require_replacement_fits(
    app: Celery, attempt: current.Attempt, message: Message, signatures: list[Mapping[str, Any]]
) -> None:
    """A replacement ends in the run of the replaced task, which keeps that task's key meanwhile."""
    for step in canvas.steps(signatures, members=True):
        is_part = step.get("options", {}).get("task_id") not in attempt.following
        if is_part and own_options.has_key(app.tasks.get(step["task"])):
            raise NotSupported(f"{step['task']} has a key, so it cannot be part of a task's replacement")
    # The run that follows a dropped call does not have that call's id, so the last step would not find it.
    is_unique = own_options.is_given(app.tasks.get(attempt.message.name), "unique_key")
    if is_unique and message.task_id != attempt.message.task_id:
        raise NotSupported(f"{attempt.message.name} has a unique_key, so only a single task can replace it")
