"""Counts the threads that the work of each queue could use now, for an autoscaler."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from datetime import timedelta
from typing import Final, NamedTuple

from tenantfair import databases
from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.db.plans import index_scans_only
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Policy, Schedule
from tenantfair.monitoring.chores import has_chores
from tenantfair.monitoring.loads import Count
from tenantfair.policy.boot import has_new_rates
from tenantfair.policy.inspection import count_own_writes
from tenantfair.utils.quantities import shown

# The key of all queues that the caller has not named.
OTHER: Final = "(other)"
# With up to this many tenants that have unfinished runs, all of them are measured.
TENANTS: Final = 250
# A count of due or of running runs reads about this many rows at most.
RUNS: Final = 10_000
# A token that comes within this time asks for a thread now, because a worker takes time to start.
SOON: Final = timedelta(seconds=60)
# A tick can be missed, so it also allows for a scrape and for the autoscaler's poll.
TICK_SOON: Final = timedelta(minutes=5)


class _Due(NamedTuple):
    """A row of wanted_due.sql. A room of None is no limit."""

    scope_key: str
    group_key: str | None
    queue: str
    runs: int
    tenant_room: int | None
    group_room: int | None
    queue_room: int | None
    shared_room: int | None
    has_token_soon: bool
    has_rate: bool
    is_cut: bool

    @property
    def rooms(self) -> dict[tuple[str | None, ...], int]:
        """The room under each limit of these runs, by a key that all rows under that limit share."""
        rooms: dict[tuple[str | None, ...], int | None] = {
            ("tenant", self.scope_key): self.tenant_room,
            ("group", self.group_key): self.group_room,
            ("queue", self.scope_key, self.queue): self.queue_room,
            ("shared", self.queue): self.shared_room,
        }
        return {key: room for key, room in rooms.items() if room is not None}


def wanted_threads(queues: Iterable[str], *, using: str | None = None) -> dict[str, Count]:
    """Return the running runs plus those that could start now, for each of `queues` and for `"(other)"`.

    Under a rate, the next minute's tokens count too, up to the number of the queue's running runs.
    A queue counts at least 1 while a due run waits only for a slot, or for a token that comes within a
    minute. If all of `queues` count 0 and a worker is needed for something else, the first counts 1.
    """
    names = queue_names(queues)
    database = Database(databases.get(using).alias)
    count_own_writes(database)
    with index_scans_only(database.alias):
        is_fair = Policy.objects.using(database.alias).filter(admission_mode="tenant_fair").exists()
        scope_keys, is_exact = _read_tenants(database, names) if is_fair else ([], True)
        parameters = {"scope_keys": scope_keys, "is_fifo": not is_fair, "runs": RUNS, "soon": SOON}
        lanes, totals = database.one("wanted_runs", parameters | {"ahead": 0})
        rows = [_Due(*lane.values()) for lane in lanes]
        is_exact &= not any(row.is_cut for row in rows) and sum(read for *_, read in totals) < RUNS
        threads, waiting = _deal(rows), {row.queue for row in rows if row.runs and row.has_token_soon}
        busy = Counter({queue: running for queue, running, *_ in totals})
        if any(row.has_rate and busy[row.queue] for row in rows):
            coming = database.rows("wanted_due", parameters | {"ahead": SOON // timedelta(microseconds=1)})
            # Short runs use a minute's tokens with few threads, so these at most double a queue's.
            threads += (_deal([_Due(*row) for row in coming]) - threads) & busy
        # The limits are not in force until the first worker has switched the engine.
        must_switch = not is_fair and get_settings().engine == "tenant_fair"
        for queue, running, due, _ in totals:
            threads[queue] += running if must_switch else running + due
            if due:
                waiting.add(queue)
        must_switch &= bool(waiting)
        # Only a worker stores a rate that was raised in the settings.
        if (held := {row.queue for row in rows if row.runs} - waiting) and has_new_rates(database.alias):
            waiting |= held

        wanted = dict.fromkeys([*names, OTHER], 0)
        for queue, number in threads.items():
            wanted[queue if queue in wanted else OTHER] += number
        for name in {queue if queue in wanted else OTHER for queue in waiting}:
            wanted[name] = wanted[name] or 1
        if is_fair and not is_exact:
            _ask_for_unread_runs(database, wanted)
        if not any(wanted[name] for name in names) and (must_switch or has_chores(database, TICK_SOON)):
            wanted[names[0]] = 1
    return {
        name: Count(number, "exact" if is_exact and not must_switch else "at_least")
        for name, number in wanted.items()
    }


def queue_names(queues: Iterable[str]) -> list[str]:
    """Return the distinct names in `queues`, or raise `InvalidOption`."""
    names = list(queues) if isinstance(queues, Iterable) and not isinstance(queues, str) else []
    if not names or not all(isinstance(name, str) and name and name.isprintable() for name in names):
        raise InvalidOption(
            "queues", f"queues must be a list of one or more queue names, not {shown(queues)}"
        )
    return list(dict.fromkeys(names))


def _read_tenants(database: Database, names: list[str]) -> tuple[list[str], bool]:
    """Return the tenants to measure, and whether those are all that have unfinished runs."""
    ring = Schedule.objects.using(database.alias).filter(in_ring=True).order_by("ring_position")
    scope_keys = list(ring.values_list("pk", flat=True)[: TENANTS + 1])
    has_all = len(scope_keys) <= TENANTS
    if not has_all:
        found = database.rows("wanted_tenants", {"queues": names, "tenants": TENANTS, "soon": SOON})
        scope_keys = [key for (key,) in found]
    return scope_keys, has_all


def _deal(rows: Sequence[_Due]) -> Counter[str]:
    """Return how many runs of each queue could start. Rows that share a limit take its room in turns."""
    left = {key: room for row in rows for key, room in row.rooms.items()}
    starts: Counter[str] = Counter()
    takers = [(row.queue, list(row.rooms), row.runs) for row in rows]
    while takers:
        previous, takers = takers, []
        for queue, limits, runs in previous:
            if runs and all(left[key] > 0 for key in limits):
                for key in limits:
                    left[key] -= 1
                starts[queue] += 1
                takers.append((queue, limits, runs - 1))
    return starts


def _ask_for_unread_runs(database: Database, wanted: dict[str, int]) -> None:
    """Give a thread to each queue that has none, if an idle worker of that queue would claim.

    Its claims park the tenants that a limit holds back, so a later reading finds those behind them.
    """
    for name, number in wanted.items():
        if name != OTHER and not number and database.value("wanted_claim", {"queues": [name]}):
            wanted[name] = 1
    if not any(wanted.values()) and database.value("wanted_claim", {"queues": None}):
        wanted[OTHER] = 1
