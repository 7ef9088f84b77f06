"""Guards the edits of periodic tasks against each other, and records them in the history."""

from __future__ import annotations

from collections.abc import Iterable
from copy import copy
from typing import Any, Final

from django.core.exceptions import ValidationError
from django.utils.translation import gettext as _

from tenantfair.admin.base.access import record
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import value_text
from tenantfair.admin.base.versions import VERSION_FIELD, require_unchanged, version_field, version_of
from tenantfair.admin.periodic.forms import PAYLOAD
from tenantfair.db import Database
from tenantfair.models import PeriodicTask

_SCHEDULE: Final = ("cron", "every", "timezone", "missed", "enabled")
EDITED: Final = ("tenant", "name", "task", *PAYLOAD, *_SCHEDULE)


def version(row: PeriodicTask) -> int:
    """Return the version of what a user can edit. Ticks do not change it."""
    return version_of(*(getattr(row, name) for name in EDITED))


def locked(keys: Iterable[int]) -> list[PeriodicTask]:
    """Return these rows as they are now, locked until the request's transaction ends."""
    with Database(current_alias()).savepoint():
        rows = PeriodicTask.objects.using(current_alias()).filter(pk__in=list(keys))
        return list(rows.select_for_update(no_key=True).order_by("pk"))


def guarded(form: Any) -> Any:
    """Return a subclass of a model form that refuses to overwrite a change. `stored` is the row before it."""

    class GuardedForm(form):  # type: ignore[misc]
        data: Any

        def __init__(self, *args: Any, **kwargs: Any) -> None:
            super().__init__(*args, **kwargs)
            self.stored = None if self.instance._state.adding else copy(self.instance)
            self.fields[VERSION_FIELD] = version_field()
            self.fields[VERSION_FIELD].required = self.stored is not None
            self.initial[VERSION_FIELD] = self.stored and version(self.stored)

        def full_clean(self) -> None:
            super().full_clean()
            if self.is_bound and not self.errors:
                try:
                    self._require_unchanged()
                except ValidationError as error:
                    self.add_error(None, error)

        def _require_unchanged(self) -> None:
            shown = self.cleaned_data[VERSION_FIELD]
            if self.stored is None and (shown is None or "_saveasnew" in self.data):
                return
            if self.stored is None or not (rows := locked([self.stored.pk])):
                self.data = copy(self.data)
                self.data[self.add_prefix(VERSION_FIELD)] = ""
                raise ValidationError(_("This was deleted in the meantime. Save again to add it anew."))
            (self.stored,) = rows
            names = _differing(self.stored, self.instance)
            stored, wanted = (
                ", ".join(f"{row._meta.get_field(name).verbose_name}: {_text(row, name)}" for name in names)  # type: ignore[union-attr]
                for row in (self.stored, self.instance)
            )
            require_unchanged(shown, version(self.stored), stored=stored, wanted=wanted)

    return GuardedForm


def _text(row: PeriodicTask, name: str) -> str:
    value = getattr(row, name)
    return value_text(repr(value) if name in PAYLOAD else value)


def _differing(one: PeriodicTask, other: PeriodicTask) -> list[str]:
    return [name for name in EDITED if getattr(one, name) != getattr(other, name)]


def record_change(before: PeriodicTask | None, after: PeriodicTask | None) -> None:
    """Record that a row was added, changed or deleted. Of its arguments, the history says only that much."""
    row = after or before
    names = _differing(before, after) if before and after else list(_SCHEDULE)
    if row is None or not names:
        return
    # Each tenant's history says only what concerns that tenant.
    if before and after and "tenant" in names:
        record_change(before, None)
        record_change(None, after)
        return
    values = [
        {name: getattr(each, name) for name in names if name not in PAYLOAD} if each else {}
        for each in (before, after)
    ]
    facts: dict[str, Any] = {"periodic_task": row.name, "task": row.task}
    if any(name in PAYLOAD for name in names):
        facts["new_arguments"] = True
    action = "change" if before and after else "add" if after else "delete"
    record(f"{action}_periodic_task", row.tenant, before=values[0], after=facts | values[1])
