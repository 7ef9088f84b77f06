"""The notes that every page shows while the domain, a queue or the page's tenant is paused."""

from __future__ import annotations

from django.utils.translation import gettext as _

from tenantfair import policy
from tenantfair.admin.shown import shown_database
from tenantfair.core.display import quoted
from tenantfair.models import Partition


def pause_notes(scope_key: str | None = None) -> list[str]:
    """Return a sentence for each pause of the domain, of queues, and of this scope or its parent."""
    default = policy.get_default(using=shown_database())
    notes = [_("The domain is paused: no run starts.")] if default.paused else []
    if default.paused_queues:
        notes.append(_("Paused queues: %s.") % ", ".join(map(quoted, default.paused_queues)))
    if scope_key is not None:
        partitions = Partition.objects.using(shown_database())
        own = partitions.filter(pk=scope_key)
        paused = own.filter(paused=True).first()
        if paused is not None and paused.is_held:
            notes.append(_("This tenant is moving or has moved: none of its runs starts on this database."))
        elif paused is not None:
            notes.append(_("This tenant is paused: none of its runs starts."))
        elif partitions.filter(pk__in=own.values("group_key"), paused=True).exists():
            notes.append(_("The parent of this tenant is paused: none of its runs starts."))
    return notes
