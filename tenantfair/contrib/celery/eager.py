"""Lets `RetryAfter` retry a task that Celery runs eagerly, in the caller's process.

No code of ours comes between such a task and Celery, which repeats it only for its own `Retry`. So a
`RetryAfter` that is created in an eager task is one of those too, while the task has retries left.
"""

from __future__ import annotations

from typing import Any

from celery import current_task
from celery.exceptions import MaxRetriesExceededError, Retry

from tenantfair.exceptions import RetryAfter


def class_to_raise(asked: type[RetryAfter]) -> type[RetryAfter]:
    """Return the class of a new exception of the class `asked`."""
    if not (current_task and current_task.request.is_eager) or issubclass(asked, Retry):
        return asked
    try:
        retry = current_task.retry(throw=False)
    except MaxRetriesExceededError:
        return asked

    def initialise(self: RetryAfter, *args: Any, **kwargs: Any) -> None:
        asked.__init__(self, *args, **kwargs)
        vars(self).update(vars(retry))  # among them the signature of the next call

    def reduce(self: RetryAfter) -> tuple[Any, ...]:
        # This class cannot be imported, and Django's parallel test runner pickles errors.
        return RetryAfter, (self.wait,), {"hold": self.hold}

    members = {"__init__": initialise, "__reduce__": reduce, "__module__": asked.__module__}
    return type(asked.__name__, (asked, Retry), members)
