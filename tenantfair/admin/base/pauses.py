"""Says which pauses are in force and, from the history, since when, by whom and why."""

from __future__ import annotations

from datetime import datetime
from typing import Final

from django import forms
from django.utils.text import Truncator
from django.utils.timezone import now
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from tenantfair import audit, policy
from tenantfair.admin.base.access import Access, unless_denied
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.markup import duration, exact_time
from tenantfair.admin.base.tenancy import has_tenants
from tenantfair.admin.base.theme import text_input
from tenantfair.core.display import printable, quoted
from tenantfair.models import AuditEntry, Partition, Run
from tenantfair.monitoring import origins
from tenantfair.monitoring.origins import Origin

LONGEST_REASON: Final = 200


def reason_field() -> forms.CharField:
    """Return the optional field for why a pause begins."""
    label = gettext_lazy("Reason for a pause")
    return forms.CharField(label=label, required=False, max_length=LONGEST_REASON, widget=text_input())


def pause_text(is_paused: bool, until: datetime | None = None) -> str:
    """Return the state of a pause in words."""
    if is_paused and until:
        return _("paused until %s") % exact_time(until)
    return _("paused") if is_paused else _("not paused")


def record_reason(scope_key: str | None, reason: str) -> None:
    """Record why a tenant was just paused, or all tenants for None. An empty reason is not recorded."""
    if text := Truncator(printable(reason.strip())).chars(LONGEST_REASON):
        audit.record(origins.REASON, using=current_alias(), scope_key=scope_key, after={"reason": text})


def pause_origin(access: Access, scope_key: str | None) -> str:
    """Return since when a tenant is paused, or all tenants for None; empty if the history does not say."""
    origin = None
    with unless_denied(access.using):
        origin = origins.of_tenants([scope_key], using=access.using)
    return origin_text(access, origin, is_of_tenant=scope_key is not None)


def origin_text(access: Access, origin: Origin | None, *, is_of_tenant: bool) -> str:
    """Return a pause's age; and its author and reason, if the user may see that entry of the history."""
    if origin is None:
        return ""
    facts = {"span": duration(now() - origin.at), "actor": printable(origin.actor)}
    if not access.may_view(AuditEntry) or (access.is_limited and not is_of_tenant):
        return _("Paused %(span)s ago.") % facts
    reason = origin.reason and " " + _("Reason: %s") % origin.reason
    return _("Paused %(span)s ago by %(actor)s.") % facts + reason


def with_end(origin: str, until: datetime | None, count: int = 1) -> str:
    """Return `origin`, after a sentence on when the last of `count` pauses ends if `until` is given."""
    if until is None:
        return origin
    text = ngettext("The pause ends at %s.", "The last pause ends at %s.", count) % exact_time(until)
    return f"{text} {origin}".rstrip()


def all_paused() -> str:
    """Return the sentence for the pause of a whole database."""
    return _("All tenants are paused: no run starts.") if has_tenants() else _("All runs are paused.")


def pause_notes(access: Access, scope_key: str | None = None) -> list[tuple[str, str]]:
    """Return a sentence and the origin for each pause: of all tenants, queues, tasks and this tenant."""
    default = policy.get_default(using=access.using)
    notes = []
    if default.paused:
        notes.append((all_paused(), pause_origin(access, None)))
    if default.paused_queues:
        notes.append((_("Paused queues: %s.") % ", ".join(map(quoted, default.paused_queues)), ""))
    if default.paused_tasks and access.may_view(Run) and not access.is_limited:
        notes.append((_("Paused tasks: %s.") % ", ".join(map(quoted, default.paused_tasks)), ""))
    if scope_key is not None:
        partitions = Partition.objects.using(access.using)
        own = partitions.filter(pk=scope_key)
        paused = own.filter(paused=True).first()
        if paused is not None and paused.is_held:
            text = _("This tenant is moving or has moved: none of its runs starts on this database.")
            notes.append((text, ""))
        elif paused is not None:
            text = _("This tenant is paused: none of its runs starts.")
            notes.append((text, with_end(pause_origin(access, scope_key), paused.paused_until)))
        elif partitions.filter(pk__in=own.values("group_key"), paused=True).exists():
            notes.append((_("The parent of this tenant is paused: none of its runs starts."), ""))
    return notes
