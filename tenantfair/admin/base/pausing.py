"""The one control that pauses and resumes a tenant, a queue, a task or all tenants."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

from django import forms
from django.core.exceptions import ValidationError
from django.utils.timezone import now
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from tenantfair import audit, policy
from tenantfair.admin.base.access import record
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.forms import PauseLengthField
from tenantfair.admin.base.pauses import Pause, pause_text
from tenantfair.admin.base.theme import text_input
from tenantfair.admin.base.versions import VERSION_FIELD, require_unchanged
from tenantfair.core.display import printable
from tenantfair.monitoring import origins
from tenantfair.policy.domain import pause_paths

_DOUBLE_CLICK: Final = timedelta(seconds=5)
_TYPED: Final = ("pause_for", "reason", "pause_queue")
_FUNCTIONS: Final[dict[str, Any]] = {
    "tenant": (policy.resume, policy.pause),
    "queue": (policy.resume_queue, policy.pause_queue),
    "task": (policy.resume_task, policy.pause_task),
    "domain": (policy.resume_domain, policy.pause_domain),
}


@dataclass(frozen=True, slots=True)
class Switch:
    """A press of "Pause" or "Resume"."""

    is_paused: bool
    length: timedelta | None = None
    reason: str = ""
    # The one queue in which a tenant is paused or resumed.
    queue: str | None = None

    def is_needed(self, pause: Pause, shown: int | None) -> bool:
        """Return False if it would change nothing. Raises `ValidationError` if it must not be applied."""
        end = now() + self.length if self.length else None
        if not self.is_paused:
            require_unchanged(shown, pause.version, stored=pause.text, wanted=str(self))
        # A pause takes nothing away, however old its page is.
        if not (self.is_paused and pause.is_paused):
            # A move's target may hold the pause of its source, so it is always written.
            return self.is_paused != pause.is_paused or pause.is_held
        if abs(end - pause.until) < _DOUBLE_CLICK if end and pause.until else end == pause.until:
            first = pause.origin if pause.origin and now() - pause.origin.at < _DOUBLE_CLICK else None
            given = [(first.actor, ""), *first.reasons] if first else []
            return pause.is_held or (audit.current_actor(), self.reason) not in given
        if end and not (pause.until and pause.until < end):
            raise ValidationError(_("The pause in force is longer. To shorten it, resume first."), "longer")
        return True

    def apply(self, pause: Pause, version: int | None = None, task_paths: set[str] | None = None) -> int:
        """Call `tenantfair.policy`, which compares `version` if it is given, and return the new version.

        `task_paths` are the paths of the task to pause, if the caller has read them already.
        """
        name: list[Any] = [] if pause.kind == "domain" else [pause.name]
        until = {"until": self.length} if self.length else {}
        in_queue = {} if self.queue is None else {"queue": self.queue}
        write = _FUNCTIONS[pause.kind][self.is_paused]
        if task_paths:
            write, name = pause_paths, [task_paths]
        written = write(*name, expected_version=version, using=current_alias(), **until, **in_queue)
        # For a queue or a task, `policy` has recorded a repeated pause.
        if self.reason or (self.is_paused and pause.is_paused and pause.kind in {"tenant", "domain"}):
            subject = {pause.kind: pause.name} if pause.kind in {"queue", "task"} else in_queue
            scope_key = (pause.name or "") if pause.kind == "tenant" else None
            reason = {"reason": self.reason} if self.reason else {}
            record(origins.REASON if reason else origins.AGAIN, scope_key, after=subject | reason)
        return int(written.version)

    def __str__(self) -> str:
        return pause_text(self.is_paused, now() + self.length if self.length else None, self.queue)


class PauseForm(forms.Form):
    """The fields of the control, alone or in a page's form. `switch` is None unless a button was pressed."""

    pause_for = PauseLengthField()
    reason = forms.CharField(
        label=gettext_lazy("Reason for a pause"), required=False, max_length=200, widget=text_input()
    )
    switch: Switch | None = None

    @property
    def pauses(self) -> bool:
        """Whether "Pause" was pressed, or Enter after a field of the control was filled in."""
        is_typed = any(self.data.get(name, "").strip() for name in _TYPED)
        return "_pause" in self.data or ("_enter" in self.data and is_typed)

    def full_clean(self) -> None:
        """Take the stored values for the page's other fields during a pause, so that it cannot be stale."""
        if not self.pauses:
            super().full_clean()
            return
        others = self.fields.keys() - {*_TYPED, "name", VERSION_FIELD}
        # On an outdated page, other users' changes would count too.
        changed = {name for name in self.changed_data if name in self.data}
        self.leaves_changes = VERSION_FIELD not in changed and bool(changed & others)
        self.changed_data = [name for name in self.changed_data if name not in others]
        were_disabled = {name: self.fields[name].disabled for name in others}
        for name in others:
            self.fields[name].disabled, self.fields[name].required = True, False
        super().full_clean()
        # After an error, the page shows what was typed.
        for name in others:
            self.fields[name].disabled = were_disabled[name]

    def clean(self) -> dict[str, Any]:
        cleaned: dict[str, Any] = super().clean() or self.cleaned_data
        typed = [name for name in _TYPED if cleaned.get(name)]
        # Only a tenant's form has the fields with a queue.
        queue = cleaned.get("pause_queue") or None
        if self.pauses:
            self.switch = Switch(True, cleaned.get("pause_for"), printable(cleaned.get("reason", "")), queue)
        elif "_resume" in self.data or cleaned.get("resume_queue"):
            self.switch = Switch(is_paused=False, queue=cleaned.get("resume_queue") or queue)
        elif typed:
            self.add_error(typed[0], _("Pause too, or leave this empty."))
        return cleaned

    def compare(self, pause: Pause, *, stored: str = "", wanted: str = "") -> None:
        """Raise `ValidationError` if the switch, or the page's other values in words, undo a newer change."""
        shown = self.cleaned_data["expected_version"]
        require_unchanged(shown, pause.version, stored=stored, wanted=wanted)
        if self.switch and not self.switch.is_needed(pause, shown):
            self.switch = None
        self.pause = pause
        self.cleaned_data["expected_version"] = pause.version
