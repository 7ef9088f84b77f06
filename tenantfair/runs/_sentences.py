"""Puts an `Explanation` into words. A number that the admin has withheld is None, and is left out."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING

from django.utils import timezone
from django.utils.formats import number_format
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair.core.display import quoted

if TYPE_CHECKING:
    from tenantfair.runs.explanation import Explanation


def sentence(found: Explanation) -> str:
    """Return the reason with its numbers."""
    parts = [_("The run's lease expired at %s.") % _time(found.due_at)] if found.lease_expired else []
    if found.lease_expired and found.subject == "tenant":
        parts = [_("The lease of one of its runs expired at %s.") % _time(found.due_at)]
    match found.reason:
        case "paused":
            parts.append(_pause(found))
        case "at_cap":
            parts += _cap(found)
        case "rate_limited":
            parts += _rate(found)
        case "behind_own_runs":
            pass
        case "no_worker" | "workers_full" | "awaiting_turn":
            parts += _turn(found)
        case "waiting" if found.lease_expired:
            parts.append(_("Leases are recovered manually, so no worker takes the run over."))
        case _:
            parts.append(_run_state(found) if found.subject == "run" else _tenant_state(found))
    if found.moved_to is not None:
        parts.append(
            _("The tenant has moved to the database %s, and starts no runs here.") % quoted(found.moved_to)
        )
    elif found.moving_from is not None:
        parts.append(
            _("The tenant's move from the database %s has not finished.") % quoted(found.moving_from)
        )
    if found.ahead:
        parts.append(_ahead(found.ahead, found.ahead_is_exact))
    if found.parent and found.parent != found.tenant_id:
        parts.append(_("The group's parent is %s.") % quoted(found.parent))
    if found.will_be_poisoned and found.subject == "run":
        parts.append(_("The run has started too often without an outcome, so its next turn poisons it."))
    return " ".join(parts)


def advice(found: Explanation) -> str:
    """Return what would help, or an empty string."""
    parts = [_remedy(found)]
    if found.workers == 0 and found.reason != "no_worker":
        parts.append(_("Also start a worker: none serves the queue %s.") % _queue(found))
    return " ".join(parts).lstrip()


def _run_state(found: Explanation) -> str:
    if found.reason == "scheduled":
        return _("This run is scheduled for %s.") % _time(found.due_at)
    return {
        "running": _("This run is running."),
        "waiting": _("This run waits for a signal."),
        "poisoned": _("This run is poisoned: it started too often without an outcome."),
        "completed": _("This run has completed."),
        "failed": _("This run has failed."),
        "cancelled": _("This run was cancelled."),
    }[str(found.status) if found.reason == "finished" else found.reason]


def _tenant_state(found: Explanation) -> str:
    if found.reason == "scheduled":
        return _("No run of this tenant is due. The next one is scheduled for %s.") % _time(found.due_at)
    return {
        "running": _("All due runs of this tenant are running."),
        "waiting": _("No run of this tenant is due. At least one waits for a signal."),
        "poisoned": _("All unfinished runs of this tenant are poisoned."),
        "finished": _("This tenant has no unfinished runs of its own."),
    }[found.reason]


def _pause(found: Explanation) -> str:
    return {
        "domain": _("All tenants are paused."),
        "tenant": _("The tenant is paused."),
        "move": _("The tenant is held."),
        "parent": _("The tenant's group is paused."),
        "queue": _("The queue %s is paused.") % _queue(found),
    }[str(found.limited_by)]


def _cap(found: Explanation) -> list[str]:
    if found.running is None or found.cap is None:
        return [_("The tenant's group is at its cap.")]
    text = {
        "tenant": _("The tenant is at its cap: %(running)s of %(cap)s running."),
        "parent": _("The tenant's group is at its cap: %(running)s of %(cap)s running."),
        "queue": _("The tenant is at the cap of the queue %(queue)s: %(running)s of %(cap)s running."),
    }[str(found.limited_by)]
    parts = [text % {"running": _number(found.running), "cap": _number(found.cap), "queue": _queue(found)}]
    if found.idle_slots:
        text = ngettext(
            "%s of them only keeps its slot: it was given back or its lease expired.",
            "%s of them only keep their slots: they were given back or their leases expired.",
            found.idle_slots,
        )
        parts.append(text % _number(found.idle_slots))
    return parts


def _rate(found: Explanation) -> list[str]:
    if found.limited_by == "parent":
        parts = [_("The tenant's group has reached its rate limit.")]
    else:
        parts = [_("The tenant has reached its rate limit.")]
    if found.next_token_at is not None:
        parts.append(_("The next start is allowed at %s.") % _time(found.next_token_at))
    return parts


def _ahead(ahead: int, is_exact: bool) -> str:
    if not is_exact:
        return _("At least %s of the tenant's own runs are ahead of this one.") % _number(ahead)
    return ngettext(
        "%s of the tenant's own runs is ahead of this one.",
        "%s of the tenant's own runs are ahead of this one.",
        ahead,
    ) % _number(ahead)


def _turn(found: Explanation) -> list[str]:
    if found.reason == "no_worker":
        return [_("No worker serves the queue %s.") % _queue(found)]
    if found.reason == "workers_full":
        parts = [_("All workers of the queue %s are busy.") % _queue(found)]
        if found.threads is not None:
            text = ngettext("They have %s thread.", "They have %s threads.", found.threads)
            parts.append(text % _number(found.threads))
    elif found.is_legacy:
        parts = [
            _("A worker has a free thread. The legacy engine starts the oldest run of any tenant first.")
        ]
    else:
        parts = [_("No limit applies and a worker has a free thread: the tenant waits for its turn.")]
    if found.max_other_starts == 0:
        parts.append(_("No other tenant is ahead of it."))
    elif found.max_other_starts is not None:
        text = _("The queue's workers start at most %s runs of other tenants before this tenant's next.")
        parts.append(text % _number(found.max_other_starts))
    return parts


def _remedy(found: Explanation) -> str:
    if found.lease_expired and found.reason == "waiting":
        return _("Check that the run has stopped, then reap its lease.")
    remedies = {
        ("waiting", None): _("Send the signal, or cancel the run."),
        ("poisoned", None): _("Find out what stops its worker, then retry or cancel the run."),
        ("paused", "domain"): _("End the pause in the policy."),
        ("paused", "tenant"): _("Resume the tenant."),
        ("paused", "move"): _("Finish the move with tenantfair_move, and switch the map in every process."),
        ("paused", "parent"): _("Resume the group's parent."),
        ("paused", "queue"): _("Resume the queue."),
        ("at_cap", "tenant"): _("Raise the tenant's cap, or wait for its runs to end."),
        ("at_cap", "parent"): _("Raise the cap of the group's parent, or wait for the group's runs to end."),
        ("at_cap", "queue"): _("Raise the queue's cap, or wait for the tenant's runs in it to end."),
        ("rate_limited", "tenant"): _("Raise the tenant's rate, or wait."),
        ("rate_limited", "parent"): _("Raise the rate of the group's parent, or wait."),
        ("behind_own_runs", None): _("Cancel the runs ahead, or enqueue urgent runs with a higher priority."),
        ("no_worker", None): _("Start a worker that serves this queue."),
        ("workers_full", None): _("Add workers or threads, or wait for a run to end."),
    }
    return remedies.get((found.reason, found.limited_by), "")


def _queue(found: Explanation) -> str:
    return quoted(found.queue or "")


def _number(value: int) -> str:
    return number_format(value, force_grouping=True)


def _time(when: datetime | None) -> str:
    if when is None:
        return ""
    if timezone.is_aware(when):
        with suppress(OverflowError):  # the last hours of year 9999 have no local time east of UTC
            when = timezone.localtime(when)
    return when.strftime("%Y-%m-%d %H:%M:%S %Z").rstrip()
