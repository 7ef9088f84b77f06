"""Says which pauses are in force and, from the history, since when, by whom and why."""

from __future__ import annotations

from contextlib import nullcontext
from datetime import datetime
from typing import Literal, NamedTuple

from django.utils.timezone import now
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import policy
from tenantfair.admin.base.access import Access, unless_denied
from tenantfair.admin.base.databases import current_alias
from tenantfair.admin.base.markup import duration, exact_time
from tenantfair.admin.base.tenancy import has_tenants
from tenantfair.admin.base.versions import version_of
from tenantfair.core.display import printable, quoted
from tenantfair.core.reasons import WORDING
from tenantfair.models import AuditEntry, Partition, Policy, Run
from tenantfair.monitoring import origins
from tenantfair.monitoring.origins import Origin
from tenantfair.policy.options import options_of


class Pause(NamedTuple):
    """Whether one tenant, queue or task, or all tenants, are paused. `name` is what `policy` takes."""

    kind: Literal["tenant", "queue", "task", "domain"]
    name: str | None
    version: int
    is_paused: bool = False
    until: datetime | None = None
    origin: Origin | None = None
    # Whether a move holds the tenant.
    is_held: bool = False
    # The one queue to which a tenant's pause applies, and whether a task has asked for it.
    queue: str | None = None
    is_by_task: bool = False

    @property
    def text(self) -> str:
        return pause_text(self.is_paused, self.until, self.queue)


def pause_of(row: Partition | Policy, *, with_origin: bool = True) -> Pause:
    """Return the pause that an operator has set for a tenant, or for all."""
    if isinstance(row, Policy):
        return Pause(
            "domain", None, row.policy_version, row.paused, None, _origin(None, row.paused and with_origin)
        )
    is_paused = bool(row.own_pause if row.is_held else row.paused)
    facts = (is_paused, row.paused_until, _origin(row.scope_key, is_paused and with_origin), row.is_held)
    return Pause("tenant", row.scope_key or None, row.partition_version, *facts)


def pauses_in_queues(row: Partition) -> dict[str, Pause]:
    """Return a tenant's pauses and holds that are in force, by queue."""
    options, found = options_of(row), {}
    if own := [queue for queue in options.queue_pauses if queue not in options.held_queues]:
        with unless_denied(current_alias()):
            found = origins.in_queues({row.scope_key: own}, using=current_alias())
    return {
        queue: unpaused_in(row, queue)._replace(
            is_paused=True, until=end, origin=found.get((row.scope_key, queue)), is_by_task=queue not in own
        )
        for queue, end in options.queue_pauses.items()
    }


def unpaused_in(row: Partition, queue: str) -> Pause:
    """Return the `Pause` of a tenant that is not paused in this queue."""
    return Pause("tenant", row.scope_key or None, row.partition_version, is_held=row.is_held, queue=queue)


def queue_pause_notes(access: Access, row: Partition) -> list[tuple[str, str, str]]:
    """Return the queue, a sentence and the details for each of a tenant's pauses in queues."""
    held, paused = (WORDING["paused"].sentences[owner] for owner in ("hold", "tenant_queue"))
    return [
        (queue, str(held if pause.is_by_task else paused) % quoted(queue), pause_detail(access, pause))
        for queue, pause in pauses_in_queues(row).items()
    ]


def named_pauses(kind: Literal["queue", "task"], default: policy.DefaultPolicy) -> dict[str, Pause]:
    """Return the pauses of queues or tasks by name. Two pauses of one name differ in their origin."""
    names = default.paused_queues if kind == "queue" else default.paused_tasks
    found, pauses = {}, {}
    with unless_denied(current_alias()) if names else nullcontext():
        found = origins.by_name(kind, names, using=current_alias())
    for name in names:
        until, origin = default.queue_pause_ends.get(name) if kind == "queue" else None, found.get(name)
        pauses[name] = Pause(kind, name, version_of(until, origin or default.version), True, until, origin)
    return pauses


def _origin(scope_key: str | None, is_wanted: bool) -> Origin | None:
    if is_wanted:
        with unless_denied(current_alias()):
            return origins.of_tenants([scope_key], using=current_alias())
    return None


def pause_text(is_paused: bool, until: datetime | None = None, queue: str | None = None) -> str:
    if queue is not None:
        return _("%(pause)s (queue %(queue)s)") % {
            "pause": pause_text(is_paused, until),
            "queue": quoted(queue),
        }
    if is_paused and until:
        return _("paused until %s") % exact_time(until)
    return _("paused") if is_paused else _("not paused")


def origin_text(access: Access, origin: Origin | None, *, is_of_tenant: bool) -> str:
    """Return a pause's age; and its author and reasons, if the user may see that entry of the history."""
    if origin is None:
        return ""
    facts = {"span": duration(now() - origin.at), "actor": printable(origin.actor)}
    if not access.may_view(AuditEntry) or (access.is_limited and not is_of_tenant):
        return _("Paused %(span)s ago.") % facts
    texts = [_("Paused %(span)s ago by %(actor)s.") % facts]
    given = [each for each in dict.fromkeys(origin.reasons) if each[1]]
    if others := sorted(dict(origin.reasons).keys() - dict(given).keys() - {origin.actor}):
        texts[0] += " " + _("Also paused by %s.") % printable(", ".join(others))
    for actor, reason in given:
        text = _("Reason: %(reason)s") if actor == origin.actor else _("Reason from %(actor)s: %(reason)s")
        texts.append(text % {"actor": printable(actor), "reason": reason})
    return f"{texts[0]} {'; '.join(texts[1:])}".rstrip()


def with_end(origin: str, until: datetime | None, count: int = 1) -> str:
    """Return `origin`, after a sentence on when the last of `count` pauses ends if `until` is given."""
    if until is None:
        return origin
    text = ngettext("The pause ends at %s.", "The last pause ends at %s.", count) % exact_time(until)
    return f"{text} {origin}".rstrip()


def all_paused() -> str:
    return _("All tenants are paused: no run starts.") if has_tenants() else _("All runs are paused.")


def pause_detail(access: Access, pause: Pause) -> str:
    """Return a pause's end, its age, and its author and reasons, as far as the user may know them."""
    return with_end(origin_text(access, pause.origin, is_of_tenant=pause.kind == "tenant"), pause.until)


def paused_queues(default: policy.DefaultPolicy) -> str:
    """Return the sentence that names the paused queues, each with its end if it has one."""
    ends = {name: f" ({pause_text(True, end)})" for name, end in default.queue_pause_ends.items()}
    return _("Paused queues: %s.") % ", ".join(quoted(q) + ends.get(q, "") for q in default.paused_queues)


def pause_notes(access: Access, scope_key: str | None = None) -> list[tuple[str, str]]:
    """Return a sentence and the details for each pause: of all tenants, queues, tasks and this tenant."""
    default = policy.get_default(using=access.using)
    notes = []
    if default.paused:
        notes.append((all_paused(), origin_text(access, _origin(None, True), is_of_tenant=False)))
    if default.paused_queues:
        notes.append((paused_queues(default), ""))
    if default.paused_tasks and access.may_view(Run) and not access.is_limited:
        notes.append((_("Paused tasks: %s.") % ", ".join(map(quoted, default.paused_tasks)), ""))
    if scope_key is not None:
        partitions = Partition.objects.using(access.using)
        own = partitions.filter(pk=scope_key)
        paused = own.filter(paused=True).first()
        if paused is not None:
            text = _("This tenant is paused: none of its runs starts.")
            if paused.is_held:
                text = _("This tenant is moving or has moved: none of its runs starts on this database.")
            notes.append((text, pause_detail(access, pause_of(paused))))
        elif parent := partitions.filter(pk__in=own.values("group_key"), paused=True).first():
            detail = pause_detail(access, pause_of(parent)) if access.tenants.contains(parent) else ""
            notes.append((_("The parent of this tenant is paused: none of its runs starts."), detail))
    return notes
