"""Tells a queue that TASKS names from a mistyped one."""

from __future__ import annotations

from contextlib import suppress

from django.core.exceptions import ImproperlyConfigured

from tenantfair.compat import task_backends


def queue_problem(name: str) -> str | None:
    """Return a sentence that lists the known queues, or None if a backend accepts runs for this one."""
    allowed = []
    for alias in task_backends:
        with suppress(ImproperlyConfigured):  # the system checks report a backend that cannot be loaded
            allowed.append(task_backends[alias].queues)
    # An empty QUEUES allows every name.
    if any(name in queues or not queues for queues in allowed):
        return None
    known = ", ".join(sorted(map(str, set().union(*allowed))))
    return f"queue {name!r} is not in the QUEUES of any backend in TASKS, which have: {known}"
