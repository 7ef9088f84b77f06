"""Explains why a run, a batch or a tenant waits.

The claim's own SQL finds the reason. This module adds what the workers report, and puts it into words.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Final, Literal
from uuid import UUID

from django.utils import timezone
from django.utils.formats import number_format
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from tenantfair import databases, placement
from tenantfair.conf import get_settings
from tenantfair.core import values
from tenantfair.core.display import quoted
from tenantfair.core.reasons import BATCH_ENDS, NOT_DUE, WORDING, Reason
from tenantfair.db import Database, plans
from tenantfair.exceptions import BatchNotFound, InvalidTenant, RunNotFound
from tenantfair.models import Partition, Run, WorkerStatus
from tenantfair.runs import isolating
from tenantfair.runs.batches import reading as batches
from tenantfair.runs.capacity import Capacity, read_capacity
from tenantfair.runs.isolating import IsolationReason
from tenantfair.tenants import TENANTLESS, TENANTLESS_SCOPE, TenantKey, validate_scope

# Runs ahead are counted up to this number.
AHEAD_LIMIT: Final = 2000
# If more tenants than this have unfinished runs, `max_other_starts` is not computed.
TENANT_LIMIT: Final = 500


@dataclass(frozen=True, kw_only=True, slots=True)
class Explanation:
    """Why a run does not start: the one asked for, a batch's member or a tenant's longest-waiting run.

    A number that does not apply is None.
    """

    reason: Reason
    subject: Literal["run", "batch", "tenant"]
    tenant_id: str | None
    # These three are None only for a batch or a tenant without unfinished runs.
    run_id: UUID | None = None
    queue: str | None = None
    status: str | None = None
    # When the run is or was due, or when its lease expired.
    due_at: datetime | None = None
    lease_expired: bool = False
    will_be_poisoned: bool = False
    is_legacy: bool = False
    # Whose pause, cap or rate holds the run back. "queue_limit" is the one that all tenants share.
    limited_by: Literal["tenant", "parent", "queue", "domain", "move", "task", "queue_limit"] | None = None
    parent: str | None = None
    # The database that the tenant has left this one for, or that it is arriving from.
    moved_to: str | None = None
    moving_from: str | None = None
    # The slots in use under the cap. `idle_slots` of them belong to runs that wait to start again.
    running: int | None = None
    idle_slots: int | None = None
    cap: int | None = None
    next_token_at: datetime | None = None
    # The tenant's own runs that come first.
    ahead: int | None = None
    ahead_is_exact: bool = True
    # The most runs of other tenants that start before the tenant's next start.
    max_other_starts: int | None = None
    # The workers that serve the queue of a due run, and their threads.
    workers: int | None = None
    threads: int | None = None
    # How often in a row a worker had no code that fits the run. It is not read for a tenant.
    abandons: int = 0
    # Why the run, or each run of the tenant, executes in a process of its own, and the task that caused it.
    isolation: IsolationReason | None = None
    isolated_for: str | None = None
    # The batch that was asked for, and how many of its members are unfinished.
    batch_id: UUID | None = None
    unfinished: int | None = None
    # The SQLSTATE with which the database refused the batch's next stage.
    stage_error: str | None = None
    # Whether threads are free, but reserved for tenants below their share.
    held_by_reserve: bool = False
    # Whether the run's worker is being replaced, because a run of this task had to be stopped by force.
    worker_retiring: bool = False

    @property
    def sentence(self) -> str:
        """The reason and its numbers, in the active language."""
        return " ".join(_sentences(self))

    @property
    def advice(self) -> str:
        """What would help, in the active language; empty if nothing needs to be done."""
        parts = [self.advice_for_reason]
        if self.workers == 0 and self.reason != "no_worker":
            parts.append(_("Also start a worker: none serves the queue %s.") % _queue(self))
        return " ".join(parts).lstrip()

    @property
    def advice_for_reason(self) -> str:
        """The part of `advice` that is about the reason itself."""
        if self.lease_expired and self.reason == "waiting":
            return _("Check that the run has stopped, then reap its lease.")
        if self.subject == "batch" and self.status == "failed":
            if self.stage_error:
                return _("Remove the cause of the error, then retry the batch.")
            return _(
                "Retry the batch to queue its failed and expired runs again. If someone has cancelled one of"
                " its runs, or one has been pruned, enqueue a new batch instead."
            )
        return str(WORDING[self.reason].advice.get(self.limited_by, ""))

    @property
    def missing_worker(self) -> str:
        """The sentence and the advice about a missing worker, if a cap or rate hides it from `reason`."""
        if self.workers != 0 or self.reason in {"no_worker", "paused"}:
            return ""
        advice = WORDING["no_worker"].advice[None]
        return " ".join([_("No worker serves the queue %s.") % _queue(self), str(advice)])

    def __str__(self) -> str:
        advice = self.advice_for_reason if self.missing_worker else self.advice
        return f"{self.missing_worker} {self.sentence} {advice}".strip()


def explain(run_id: UUID | str, *, using: str | None = None) -> Explanation:
    """Return why the run does not start now. Locks nothing and writes nothing.

    For a batch's id it explains the member that keeps the batch open: a poisoned one, else the one that is
    due first, else one that runs, else one that waits for a signal.

    Raises `RunNotFound`, or `InvalidRun` if `run_id` is not a UUID.
    """
    wanted = values.run_id(run_id)

    def explain_on(alias: str) -> Explanation:
        with suppress(RunNotFound):
            return explain_run_at(None, wanted, databases.get(alias))
        return _explain_batch(wanted, databases.get(alias))

    return databases.search(explain_on, using)


def explain_tenant(tenant_id: TenantKey | None, *, using: str | None = None) -> Explanation:
    """Return why the tenant's longest-waiting run does not start, apart from the tenant's other runs.

    If no run is due, the reason is that of a running, scheduled, waiting or poisoned run, in this order, or
    else `finished`. None is the tenantless scope. Raises `InvalidTenant`.
    """
    scope_key = _scope_key(tenant_id)
    return explain_tenant_at(None, scope_key, databases.get(placement.locate(scope_key, using)))


def explain_tenants(
    tenant_ids: Iterable[TenantKey | None], *, using: str | None = None
) -> dict[str | None, Explanation]:
    """Return `explain_tenant()` of up to a few hundred tenants by tenant id, without `max_other_starts`."""
    if isinstance(tenant_ids, str):
        raise InvalidTenant("tenant_ids is a list of tenant ids, not one string")
    by_alias = defaultdict(list)
    for scope_key, alias in placement.locate_many(map(_scope_key, tenant_ids), using).items():
        by_alias[alias].append(scope_key)
    explanations: dict[str | None, Explanation] = {}
    for alias, scope_keys in by_alias.items():
        explanations |= _of_tenants(None, scope_keys, read_capacity(alias), Database(alias))
    return explanations


def explain_run_at(now: datetime | None, run_id: UUID, database: Database) -> Explanation:
    """Explain a run at `now`; None is the database's clock."""
    runs = Run.objects.using(database.alias).filter(run_id=run_id)
    if (run := runs.values_list("queue_name", "moving_to", "claim_abandons").first()) is None:
        raise RunNotFound(run_id)
    queue, moving_to, abandons = run
    capacity = read_capacity(database.alias)
    queues = _competing_queues(capacity, queue)
    params = {"run_id": run_id, "now": now, "queues": queues, "limit": AHEAD_LIMIT, "not_due": list(NOT_DUE)}
    if not (rows := database.dicts("explain_run", params | {"queue": queue})):
        raise RunNotFound(run_id)
    capacity = capacity.for_tenants([rows[0]["tenant_id"] or TENANTLESS_SCOPE], database)
    (explanation,) = _with_moves([_explanation(rows[0] | {"abandons": abandons}, "run", capacity)], database)
    if moving_to is not None:
        raise databases.InTransit(run_id, explanation)
    return _with_bound(now, _with_isolation(now, explanation, database), capacity, database)


def explain_tenant_at(now: datetime | None, scope_key: str, database: Database) -> Explanation:
    """Explain a tenant at `now`; None is the database's clock."""
    capacity = read_capacity(database.alias)
    (explanation,) = _of_tenants(now, [scope_key], capacity, database).values()
    return _with_bound(now, _with_isolation(now, explanation, database), capacity, database)


def _explain_batch(batch_id: UUID, database: Database) -> Explanation:
    # The batch is read last, so that one whose last member ends meanwhile counts as finished.
    why = _explain_member(batch_id, database)
    is_frozen = False
    try:
        batch = batches.read(database, batch_id)
    except databases.InTransit as frozen:
        if frozen.copy is None:
            raise  # the source answers until the batch has arrived
        batch, is_frozen = frozen.copy, True
    except BatchNotFound:
        raise RunNotFound(batch_id) from None
    if why is None or not batch.unfinished:
        reason: Reason = "running" if batch.unfinished or batch.state == "open" else "finished"
        (why,) = _with_moves([Explanation(reason=reason, subject="run", tenant_id=batch.tenant_id)], database)
    why = replace(
        why,
        subject="batch",
        batch_id=batch_id,
        status=batch.state,
        unfinished=batch.unfinished,
        stage_error=batch.stage_error,
    )
    if is_frozen:
        raise databases.InTransit(batch_id, why)
    return why


def _explain_member(batch_id: UUID, database: Database) -> Explanation | None:
    """Explain the member that keeps a batch open; None without one, or if it has just ended."""
    members = Run.objects.using(database.alias).filter(
        batch_id=batch_id, batch_stage__isnull=False, finished_at=None
    )
    # This is the order of the index tenantfair_run_batch_open, in which NULL comes last.
    ordered = members.order_by("poisoned_at", "wake_at", "claimed_at").values_list("run_id", flat=True)
    with plans.index_scans_only(database.alias), plans.without_sorts(database.alias):
        run_id = ordered.first()
    try:
        why = run_id and explain_run_at(None, run_id, database)
    except databases.InTransit as frozen:
        why = frozen.copy
    except RunNotFound:
        return None
    return why if why and why.reason != "finished" else None


def _scope_key(tenant_id: object) -> str:
    return validate_scope(None if tenant_id is TENANTLESS else tenant_id)


def _of_tenants(
    now: datetime | None, scope_keys: list[str], capacity: Capacity, database: Database
) -> dict[str | None, Explanation]:
    rows = database.dicts("explain_tenants", {"scope_keys": scope_keys, "now": now, "not_due": list(NOT_DUE)})
    capacity = capacity.for_tenants(scope_keys, database)
    tenant_ids = [scope_key or None for scope_key in scope_keys]
    idle = {each: Explanation(reason="finished", subject="tenant", tenant_id=each) for each in tenant_ids}
    explained = idle | {facts["tenant_id"]: _explanation(facts, "tenant", capacity) for facts in rows}
    return {each.tenant_id: each for each in _with_moves(list(explained.values()), database)}


def _with_moves(explanations: list[Explanation], database: Database) -> Iterator[Explanation]:
    """Add the move that holds a tenant. The claim sees such a hold only as a pause of the tenant."""
    partitions = Partition.objects.using(database.alias).exclude(moved_to=None, moving_from=None)
    tenant_ids = [each.tenant_id for each in explanations]
    held = partitions.in_bulk(tenant_ids) if len(databases.aliases()) > 1 else {}
    for each in explanations:
        row = held.get(each.tenant_id)
        if row is None or (each.subject, each.reason) == ("run", "finished"):
            yield each
        else:
            limited_by = "move" if (each.reason, each.limited_by) == ("paused", "tenant") else each.limited_by
            yield replace(each, limited_by=limited_by, moved_to=row.moved_to, moving_from=row.moving_from)


def _with_isolation(now: datetime | None, why: Explanation, database: Database) -> Explanation:
    """Add why an unfinished run, or every run of a tenant, executes in a process of its own."""
    is_run = why.subject == "run"
    params = {
        "scope_key": why.tenant_id or TENANTLESS_SCOPE,
        "run_id": why.run_id if is_run else None,
        "now": now,
    }
    if is_run and why.reason == "finished":
        return why
    now, marks, task_path, has_restarted, since = database.one("explain_isolation", params)
    if mark := isolating.find_mark(isolating.read_marks(marks), why.tenant_id, task_path, now):
        # A mark does not move an attempt that had begun before it.
        marked_at = mark.until - isolating.mark_params(mark.harm)["seconds"]
        if since is None or why.lease_expired or marked_at <= since.timestamp():
            return replace(why, isolation=mark.harm, isolated_for=mark.task_path)
        if (mark.harm, mark.task_path) == ("blocked", task_path):
            draining = WorkerStatus.objects.using(database.alias).live().filter(is_draining=True)
            why = replace(why, worker_retiring=draining.filter(run_ids__contains=[str(why.run_id)]).exists())
    if is_run and (has_restarted or why.lease_expired):
        return replace(why, isolation="restarted")
    return replace(why, isolation="requested") if task_path and isolating.is_requested(task_path) else why


def _competing_queues(capacity: Capacity, queue: str) -> list[str] | None:
    """Return the queues whose runs every worker of `queue` also takes (None: all)."""
    serving = capacity.serving(queue)
    if capacity.workers and not serving:
        # The runs that the other workers are busy with would hide that this queue has no worker.
        return [queue]
    sets = [worker.queues for worker in serving if worker.queues is not None]
    return sorted(frozenset.intersection(*sets)) if sets else None


def _explanation(facts: dict[str, Any], subject: Literal["run", "tenant"], capacity: Capacity) -> Explanation:
    held, opens_at, cap, running = (
        facts.pop(f"queue_{key}") for key in ("reason", "opens_at", "cap", "running")
    )
    if held and facts["reason"] in {None, "behind_own_runs"}:
        facts |= {"reason": held, "limited_by": "queue_limit"}
        facts |= {"cap": cap, "running": running} if held == "at_cap" else {"next_token_at": opens_at}
    if (since := facts.pop("paused_since")) is not None:
        # The claim knows no such pause, so its numbers are about other limits.
        facts |= dict.fromkeys(("parent", "running", "idle_slots", "cap", "next_token_at", "ahead"))
        facts |= {"reason": "paused", "limited_by": "task", "due_at": since}
    if facts["reason"] in NOT_DUE:
        return Explanation(subject=subject, **facts)
    serving = capacity.serving(facts["queue"])
    reason = facts["reason"] or capacity.cause(facts["queue"], facts["tenant_id"] or TENANTLESS_SCOPE)
    return Explanation(
        subject=subject,
        **facts | {"reason": reason},
        held_by_reserve=reason == "workers_full" and capacity.cause(facts["queue"]) != reason,
        ahead_is_exact=facts["ahead"] != AHEAD_LIMIT,
        workers=len(serving),
        threads=sum(worker.threads for worker in serving),
    )


def _with_bound(
    now: datetime | None, explanation: Explanation, capacity: Capacity, database: Database
) -> Explanation:
    """Add `max_other_starts` if the tenant waits only for a thread or for its turn."""
    if explanation.reason not in {"workers_full", "awaiting_turn"} or explanation.is_legacy:
        return explanation
    # Each set of queues has its own cursor, and the bound counts the starts of one cursor.
    queues, *other_sets = {worker.queues for worker in capacity.serving(explanation.queue)}
    if other_sets:
        return explanation
    params = {
        "scope_key": explanation.tenant_id or TENANTLESS_SCOPE,
        "now": now,
        "queues": None if queues is None else sorted(queues),
        "queue": explanation.queue,
        "limit": TENANT_LIMIT,
    }
    return replace(explanation, max_other_starts=database.value("explain_starts_before", params))


# The sentences of an explanation. A number that the admin has withheld is None, and is left out.


def _sentences(why: Explanation) -> Iterator[str]:
    if why.subject == "batch":
        yield from _batch(why)
        return
    if why.lease_expired and why.subject == "tenant":
        yield _("The lease of one of its runs expired at %s.") % _time(why.due_at)
    elif why.lease_expired:
        yield _("The run's lease expired at %s.") % _time(why.due_at)
    yield from _reason(why)
    yield from _move(why)
    if why.abandons and why.reason == "scheduled":
        yield _("It waits for a worker that has its task and accepts its arguments; see its last error.")
    if why.ahead:
        yield _ahead(why.ahead, why.ahead_is_exact)
    if why.parent and why.parent != why.tenant_id:
        yield _("The group's parent is %s.") % quoted(why.parent)
    if why.will_be_poisoned and why.subject == "run":
        yield _("The run has started too often without an outcome, so its next turn poisons it.")
    if why.worker_retiring:
        yield _(
            "Its worker is being replaced. A task that is stuck past its limit ends within FREEZE_TIMEOUT."
        )
    if why.isolation is not None and why.reason != "poisoned":
        yield from _isolation(why)


def _batch(why: Explanation) -> Iterator[str]:
    if why.status == "failed" and why.stage_error:
        yield (
            _("This batch has failed: the database refused the runs that follow with the error %s.")
            % why.stage_error
        )
        return
    if why.reason == "finished":
        yield str(BATCH_ENDS[str(why.status)])
        return
    unfinished = why.unfinished or 0
    text = ngettext("The batch has %s unfinished run.", "The batch has %s unfinished runs.", unfinished)
    yield text % _number(unfinished)
    if why.run_id is None:
        yield from _move(why)
    else:
        yield _("It waits for the run %s.") % why.run_id
        yield from _sentences(replace(why, subject="run"))


def _move(why: Explanation) -> Iterator[str]:
    if why.moved_to is not None:
        yield _("The tenant has moved to the database %s, and starts no runs here.") % quoted(why.moved_to)
    elif why.moving_from is not None:
        yield _("The tenant's move from the database %s has not finished.") % quoted(why.moving_from)


def _isolation(why: Explanation) -> Iterator[str]:
    if why.subject == "run":
        yield _("The run executes in a process of its own.")
    else:
        yield _("Each of the tenant's runs executes in a process of its own.")
    task = {"task": quoted(why.isolated_for or "")}
    match why.isolation:
        case "requested":
            yield _("Its task asks for that.")
        case "restarted":
            yield _("Its last start ended without an outcome.")
        case "crashed":
            yield _("The tenant's task %(task)s has killed a process.") % task
        case "blocked":
            yield _("The tenant's task %(task)s had to be stopped by force.") % task
        case "suspected":
            yield _("The tenant's task %(task)s ran in a process that died or froze.") % task


def _reason(why: Explanation) -> Iterator[str]:
    sentences = WORDING[why.reason].sentences
    match why.reason:
        case "at_cap":
            yield from _cap(why)
        case "no_worker" | "workers_full" | "awaiting_turn":
            yield from _turn(why)
        case "waiting" if why.lease_expired:
            yield _("Leases are recovered manually, so no worker takes the run over.")
        case "finished" if why.subject == "run":
            yield str(sentences[str(why.status)])
        case "scheduled":
            yield str(sentences[why.subject]) % _time(why.due_at)
        case "paused" if why.limited_by == "domain" and not get_settings().has_tenants:
            yield _("All runs are paused.")
        case _ if sentences:
            text = str(sentences[why.limited_by or why.subject])
            yield text % _queue(why) if why.limited_by in {"queue", "queue_limit"} else text
            if why.next_token_at is not None:
                yield _("The next start is allowed at %s.") % _time(why.next_token_at)


def _cap(why: Explanation) -> Iterator[str]:
    if why.running is None and why.limited_by == "queue_limit":
        yield _("The queue %s is at its shared cap.") % _queue(why)
        return
    if why.running is None or why.cap is None:
        yield _("The tenant's group is at its cap.")
        return
    if why.running < why.cap:
        yield _("The tenant is at its cap of %s, and its next run is starting.") % _number(why.cap)
        return
    text = str(WORDING["at_cap"].sentences[str(why.limited_by)])
    yield text % {"running": _number(why.running), "cap": _number(why.cap), "queue": _queue(why)}
    if why.idle_slots:
        text = ngettext(
            "%s of them only keeps its slot: it was given back or its lease expired.",
            "%s of them only keep their slots: they were given back or their leases expired.",
            why.idle_slots,
        )
        yield text % _number(why.idle_slots)


def _turn(why: Explanation) -> Iterator[str]:
    if why.reason == "no_worker":
        yield _("No worker serves the queue %s.") % _queue(why)
        return
    if why.held_by_reserve:
        yield _(
            "The tenant or its group has its share of the threads. The free ones are reserved for others."
        )
    elif why.reason == "workers_full":
        yield _("All workers of the queue %s are busy.") % _queue(why)
        if why.threads is not None:
            text = ngettext("They have %s thread.", "They have %s threads.", why.threads)
            yield text % _number(why.threads)
    elif why.is_legacy:
        yield _("A worker has a free thread. The FIFO engine starts the oldest run first.")
    elif not get_settings().has_tenants:
        yield _("No limit applies, and a worker has a free thread.")
    else:
        yield _("No limit applies and a worker has a free thread: the tenant waits for its turn.")
    if not get_settings().has_tenants:
        return
    if why.max_other_starts == 0:
        yield _("No other tenant is ahead of it.")
    elif why.max_other_starts is not None:
        text = _("The queue's workers start at most %s runs of other tenants before this tenant's next.")
        yield text % _number(why.max_other_starts)


def _ahead(ahead: int, is_exact: bool) -> str:
    if not get_settings().has_tenants:
        return _("Runs ahead of this one: %s.") % f"{_number(ahead)}{'' if is_exact else '+'}"
    if not is_exact:
        return _("At least %s of the tenant's own runs are ahead of this one.") % _number(ahead)
    return ngettext(
        "%s of the tenant's own runs is ahead of this one.",
        "%s of the tenant's own runs are ahead of this one.",
        ahead,
    ) % _number(ahead)


def _queue(why: Explanation) -> str:
    return quoted(why.queue or "")


def _number(value: int) -> str:
    return number_format(value, force_grouping=True)


def _time(when: datetime | None) -> str:
    if when is None:
        return ""
    if timezone.is_aware(when):
        with suppress(OverflowError):  # the last hours of year 9999 have no local time east of UTC
            when = timezone.localtime(when)
    return when.strftime("%Y-%m-%d %H:%M:%S %Z").rstrip()
