"""Reads a row of `PeriodicTask` as an entry, and validates it for a form."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from typing import Any, Final

from django.apps import apps
from django.core.exceptions import ValidationError
from django.utils.translation import gettext_lazy as _

from tenantfair.conf import get_settings
from tenantfair.core.display import printable
from tenantfair.periodic.entries import Entry, InvalidEntry, read, read_schedule, read_task, read_tenant

# What a form shows for an invalid field, if the error has no reason for it.
_MESSAGES: Final = {
    "task": _("Enter the dotted path of a task that workers may run, such as shop.tasks.send_report."),
    "cron": _("Enter either a cron expression of five fields, such as 0 6 * * *, or an interval."),
    "every": _("Enter whole seconds, 1 or more, or a duration such as 15m, 2h or 7d."),
    "timezone": _("Enter the name of a time zone, such as Europe/Berlin."),
    "tenant": _(
        "Enter a valid tenant id. Leave it empty only if the project has no tenants. Otherwise, put a"
        " schedule without a tenant into TENANTFAIR['PERIODIC']."
    ),
    "args": _("The arguments must be a JSON list and, with the keyword arguments, fit the task."),
    "kwargs": _("The keyword arguments must be a JSON object."),
    "missed": _("Choose what happens to a missed tick."),
}


def as_entry(row: Mapping[str, Any]) -> dict[str, Any]:
    """Return the columns of a row in the format of the settings, where an empty value is left out."""
    keys = ("task", "cron", "every", "tenant", "args", "kwargs", "timezone", "missed")
    return {key: row[key] for key in keys if row[key] not in ("", None)}


def read_row(row: Mapping[str, Any], using: str) -> Entry:
    """Return the entry that a row of the database `using` describes, or raise `InvalidEntry`."""
    entry = read(as_entry(row))
    if entry.database not in (None, using):
        raise InvalidEntry("task", f"keeps its runs in the database {entry.database!r}, not in {using!r}")
    return entry


def validate_row(row: Mapping[str, Any], using: str) -> None:
    """Raise `ValidationError` unless a worker can fire a row with these columns."""
    raw = as_entry(row)
    errors = _errors(lambda: read_schedule(raw)) | _errors(lambda: read_tenant(raw))
    if _may_import(str(row["task"])):
        errors |= _errors(lambda: read_task(row["task"]))
    else:
        errors["task"] = ValidationError(_MESSAGES["task"], code="invalid")
    if errors := errors or _errors(lambda: read_row(row, using).run()):
        raise ValidationError(errors)


def refusal(reason: object) -> ValidationError:
    """Return a form's error with a parser's reason, which is in English."""
    text = printable(str(reason))
    return ValidationError(_("This is not valid: %s") % (text if text[-1] in ".?" else f"{text}."), "invalid")


def _errors(read: Callable[[], object]) -> dict[str, ValidationError]:
    try:
        read()
    except InvalidEntry as error:
        usual = ValidationError(_MESSAGES[error.key], code="invalid")
        return {error.key: refusal(error.reason) if error.reason else usual}
    return {}


def _may_import(path: str) -> bool:
    """Return whether to look for a task at a path from a form. Importing a module runs its code."""
    module = path.rpartition(".")[0]
    parts = module.split(".")
    return "__main__" not in parts and (
        module in sys.modules
        or get_settings().task_modules is not None
        or "tasks" in parts
        or apps.get_containing_app_config(module) is not None
    )
