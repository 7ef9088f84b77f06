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
from tenantfair.admin.base.versions import require_unchanged
from tenantfair.core.display import printable
from tenantfair.monitoring import origins
from tenantfair.policy.domain import pause_paths

_DOUBLE_CLICK: Final = timedelta(seconds=5)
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
            given = [(pause.origin.actor, ""), *pause.origin.reasons] if pause.origin else []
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
        if self.reason or (self.is_paused and pause.is_paused):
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

    def clean(self) -> dict[str, Any]:
        cleaned: dict[str, Any] = super().clean() or self.cleaned_data
        typed = [name for name in ("pause_for", "reason", "pause_queue") if cleaned.get(name)]
        # Only a tenant's form has the fields with a queue.
        queue = cleaned.get("pause_queue") or None
        if "_pause" in self.data or ("_enter" in self.data and typed):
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
