"""Checks the priority of a run. It imports no models, because `@task` calls it while apps are loading."""

from __future__ import annotations

from typing import Final

from tenantfair.compat import AnyTask
from tenantfair.conf import get_settings
from tenantfair.exceptions import ConfigurationError, InvalidRun

# The range of django.tasks.
_LOWEST: Final = -100
_HIGHEST: Final = 100


def supports_priorities() -> bool:
    """Return whether the configured engine orders runs by priority."""
    try:
        return get_settings().engine == "tenant_fair"
    except ConfigurationError:
        # Defining a task must not fail here: the system checks report invalid settings.
        return True


def validate_priority(value: object) -> int:
    """Return `value` as a plain integer; raise `InvalidRun` unless the engine can order by it."""
    if isinstance(value, bool) or not isinstance(value, int) or not _LOWEST <= value <= _HIGHEST:
        raise InvalidRun(
            f"priority must be a whole number between {_LOWEST} and {_HIGHEST}. Got {value!r:.80}."
        )
    if value and not supports_priorities():
        raise InvalidRun(
            'the legacy engine cannot order runs by priority: set TENANTFAIR["ENGINE"] = "tenant_fair",'
            " or leave the priority at 0"
        )
    return int(value)


def task_priority(task: AnyTask) -> int:
    """Return the validated priority of `task`, which Django also lets be a whole float such as 5.0."""
    value: object = task.priority
    return validate_priority(int(value) if isinstance(value, float) and value.is_integer() else value)
