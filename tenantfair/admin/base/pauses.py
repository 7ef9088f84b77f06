"""Says which pauses are in force and, from the history, since when, by whom and why."""

from __future__ import annotations

from typing import Final

from django.db.models import Q
from django.utils.text import Truncator
from django.utils.timezone import now
from django.utils.translation import gettext as _

from tenantfair import audit, policy
from tenantfair.admin.base.access import Access, unless_denied
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.markup import duration
from tenantfair.core.display import printable, quoted
from tenantfair.db.plans import index_scans_only
from tenantfair.models import AuditEntry, Partition

LONGEST_REASON: Final = 200
# The action of the history's entry that follows a pause and gives its reason.
_REASON: Final = "pause_reason"
_ENTRIES_READ: Final = 100


def record_reason(scope_key: str | None, reason: str) -> None:
    """Record why a tenant was just paused, or all tenants for None. An empty reason is not recorded."""
    if text := Truncator(printable(reason.strip())).chars(LONGEST_REASON):
        audit.record(_REASON, using=current_alias(), scope_key=scope_key, after={"reason": text})


def pause_origin(access: Access, scope_key: str | None) -> str:
    """Return since when a tenant is paused, or all tenants for None; empty if the history does not say.

    The author and the reason are only for users who may see that entry of the history.
    """
    # As in `Slice.of()`, the tenant stays in the order, which only the index by tenant has.
    whose = Q(scope_key=None) if scope_key is None else Q(scope_key__range=(scope_key, scope_key))
    entries = AuditEntry.objects.using(access.using).filter(whose)
    newest: list[AuditEntry] = []
    with unless_denied(access.using), index_scans_only(access.using):
        newest = list(entries.order_by("-scope_key", "-at", "-id")[:_ENTRIES_READ])
    reason = ""
    for entry in newest:
        if entry.action == _REASON:
            reason = " " + _("Reason: %s") % entry.after["reason"]
        elif entry.action in {"limits", "policy"} and entry.after.get("paused"):
            facts = {"span": duration(now() - entry.at), "actor": printable(entry.actor)}
            if not access.may_view(AuditEntry) or (scope_key is None and access.is_limited):
                return _("Paused %(span)s ago.") % facts
            return _("Paused %(span)s ago by %(actor)s.") % facts + reason
    return ""


def pause_notes(access: Access, scope_key: str | None = None) -> list[tuple[str, str]]:
    """Return a sentence and the origin for each pause: of all tenants, queues, tasks and this tenant."""
    default = policy.get_default(using=access.using)
    notes = []
    if default.paused:
        notes.append((_("All tenants are paused: no run starts."), pause_origin(access, None)))
    if default.paused_queues:
        notes.append((_("Paused queues: %s.") % ", ".join(map(quoted, default.paused_queues)), ""))
    if default.paused_tasks:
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
            notes.append((text, pause_origin(access, scope_key)))
        elif partitions.filter(pk__in=own.values("group_key"), paused=True).exists():
            notes.append((_("The parent of this tenant is paused: none of its runs starts."), ""))
    return notes
