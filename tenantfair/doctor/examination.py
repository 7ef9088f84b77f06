"""Examines a domain in one consistent snapshot, without locking or writing."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime, timedelta
from typing import Final, TypeAlias

from django.db import transaction
from django.db.models import Q

from tenantfair import databases, schema
from tenantfair.core.display import scope_label
from tenantfair.core.task_paths import UnknownTask
from tenantfair.db import Database
from tenantfair.doctor import batches, stalls
from tenantfair.doctor.identities import identities_behind
from tenantfair.doctor.kinds import KINDS, MISFITS, UNCLAIMABLE, UNREADABLE, Severity
from tenantfair.execution.resolve import resolve
from tenantfair.models import Partition
from tenantfair.monitoring import Figures, Thresholds
from tenantfair.monitoring.findings import find, snapshots
from tenantfair.policy.options import CONFIGURED
from tenantfair.sql import manifest

EXAMPLES: Final = 10
MOST_TASKS: Final = 1000
MOST_TENANTS: Final = 10_000

# What one check reports: the id of a kind, the number of occurrences, and some examples.
Observation: TypeAlias = tuple[str, int, Sequence[str]]


@dataclass(frozen=True, kw_only=True, slots=True)
class Limits:
    """How long a state may last before it is a finding: seconds, or for expired claims a number of leases."""

    stalled_after: float = 60.0
    locked_after: float = 5.0
    snapshot_after: float = 600.0
    leases: float = 3.0


@dataclass(frozen=True, kw_only=True, slots=True)
class Finding:
    """One kind of problem: how often it occurs (`number`), and up to ten `examples`."""

    id: str
    number: int
    examples: tuple[str, ...]

    @property
    def severity(self) -> Severity:
        return KINDS[self.id].severity

    @property
    def meaning(self) -> str:
        return KINDS[self.id].meaning

    @property
    def remedy(self) -> str:
        return KINDS[self.id].remedy


@dataclass(frozen=True, kw_only=True, slots=True)
class Report:
    """The findings in one snapshot, the gravest first. `taken_at` is None if no snapshot could be taken."""

    database: str
    taken_at: datetime | None
    findings: tuple[Finding, ...]

    @property
    def fits(self) -> bool:
        """Whether the schema is the one that this version needs. If not, `repair()` refuses to work."""
        return MISFITS.isdisjoint(finding.id for finding in self.findings)

    def count(self, severity: Severity) -> int:
        return sum(finding.severity == severity for finding in self.findings)


def examine(using: str | None = None, limits: Limits | None = None) -> Report:
    """Return everything that is wrong with the domain.

    Reads all the app's tables, finished runs included, in its own REPEATABLE READ READ ONLY transaction. Then
    imports the tasks of the unfinished runs. Raises `RuntimeError` inside another transaction.
    """
    database = databases.default(using)
    if database.connection.vendor != "postgresql":
        return _report(database, None, _observed("schema", schema.problems(database.alias)))
    tasks, tenants = [], []
    with transaction.atomic(using=database.alias, durable=True):
        database.execute("set_read_only_snapshot")
        taken_at = database.value("doctor_started_at")
        # A report shows only the first examples, and a missing table matters more than its migrations.
        problems = sorted(schema.diagnose(database), key=lambda problem: problem.kind != "table")
        observations = _observed("schema", [problem.text for problem in problems])
        observations += _observed("function_body", changed_functions(database))
        if not any(problem.blocks_queries for problem in problems):
            for name in ("doctor_shape", "doctor_creators", "doctor_recording"):
                observations += database.rows(name)
            params = {"most": EXAMPLES, **asdict(limits or Limits())}
            for name in ("doctor_runs", "doctor_scopes", "doctor_moves", "doctor_policy", "doctor_sessions"):
                observations += database.rows(name, params)
            observations += _observed("old_snapshot", _old_snapshots(database, params["snapshot_after"]))
            observations += _observed("identity_behind", list(map(str, identities_behind(database))))
            observations += _observed("batch_miscounted", list(map(str, batches.miscounts(database))))
            observations += _observed("serial_key_broken", _broken_keys(database))
            if UNCLAIMABLE.isdisjoint(kind for kind, _, _ in observations):
                for name in ("doctor_debt", "doctor_progress"):
                    observations += database.rows(name, params)
                if UNREADABLE.isdisjoint(kind for kind, _, _ in observations):
                    observations += _stalls(database, limits or Limits())
            tasks = database.rows("doctor_tasks", {"most_tasks": MOST_TASKS})
            tenants = _resident_tenants(database.alias)
    # These two checks run the project's code, so they come after the transaction.
    observations += _unknown_tasks(tasks)
    observations += _misplaced_tenants(tenants, database.alias)
    return _report(database, taken_at, observations)


def _stalls(database: Database, limits: Limits) -> list[Observation]:
    most = timedelta(seconds=limits.stalled_after)
    # The doctor has one limit for all stalls, so it reports no standstill that is shorter.
    thresholds = Thresholds(max_stall=most, max_standstill=max(most, Thresholds().max_standstill or most))
    found = stalls.examples(database, thresholds, EXAMPLES)
    return [observation for kind, examples in found.items() for observation in _observed(kind, examples)]


def _broken_keys(database: Database) -> list[str]:
    """Name each broken key by a run, because the key itself is made from arguments."""
    return [
        f"the key of run {run_id} of {scope_label(scope_key)} has {holders} holders"
        for scope_key, _, run_id, holders in database.rows("doctor_keys")
    ]


def _old_snapshots(database: Database, seconds: float) -> list[str]:
    """Return what has held vacuum back for `seconds` or for no purpose, and what slows claims at any age."""
    is_slow = bool(find(Figures(database.alias), kinds=["old_snapshot"]))
    return [
        holder.label
        for index, holder in enumerate(snapshots.holders(database))
        if holder.is_unused or (holder.seconds or 0) >= seconds or (is_slow and index == 0)
    ]


def changed_functions(database: Database) -> list[str]:
    """Return the names of the installed functions whose body is not the shipped one."""
    if schema.later_migrations(database.alias):
        return []  # only the later version knows what they should be
    installed = schema.function_sources(database)
    shipped = manifest.functions()
    return sorted(name for name, body in installed.items() if name in shipped and body != shipped[name].body)


def _unknown_tasks(tasks: Sequence[tuple[str, str, int]]) -> Iterator[Observation]:
    """Import each task, given as path, backend and number of runs, and yield those that fail."""
    for path, backend, number in tasks[:MOST_TASKS]:
        try:
            resolve(path, backend)
        except UnknownTask as unknown:
            yield "task_unknown", 1, [f"{number} runs of {path} ({backend}): {unknown.reason}"]
    if len(tasks) > MOST_TASKS:
        yield "tasks_unchecked", 1, [f"the {MOST_TASKS} most frequent were looked up"]


def _resident_tenants(alias: str) -> list[str]:
    """Return up to `MOST_TENANTS` + 1 tenants that have unfinished runs or limits and are not moving."""
    mapped = databases.aliases()
    # A backend with a database of its own puts any tenant's runs there.
    if len(mapped) == 1 or alias not in mapped or alias in databases.backends_aliases().values():
        return []
    resident = Partition.objects.using(alias).filter(moved_to=None, moving_from=None)
    in_use = resident.filter(Q(schedule__in_ring=True) | CONFIGURED).order_by("scope_key")
    return list(in_use.values_list("scope_key", flat=True)[: MOST_TENANTS + 1])


def _misplaced_tenants(scope_keys: list[str], alias: str) -> Iterator[Observation]:
    """Yield the tenants that `DATABASE_FOR_TENANT` assigns to another database."""
    for scope_key in scope_keys[:MOST_TENANTS]:
        try:
            home = databases.for_tenant(scope_key)
        except Exception as error:  # the host's map may not know a deleted tenant
            yield "tenant_misplaced", 1, [f"{scope_label(scope_key)}: the map raises {type(error).__name__}"]
        else:
            if home != alias:
                yield "tenant_misplaced", 1, [f"{scope_label(scope_key)} belongs on {home}"]
    if len(scope_keys) > MOST_TENANTS:
        yield "tenants_unchecked", 1, [f"the first {MOST_TENANTS} by name were looked up"]


def _observed(kind: str, examples: Sequence[str]) -> list[Observation]:
    return [(kind, len(examples), examples)] if examples else []


def _report(database: Database, taken_at: datetime | None, observations: Iterable[Observation]) -> Report:
    """Merge the observations into one finding per kind, the gravest first."""
    numbers: dict[str, int] = {}
    examples: dict[str, list[str]] = {}
    for kind, number, new_examples in observations:
        numbers[kind] = numbers.get(kind, 0) + number
        examples.setdefault(kind, []).extend(new_examples)
    findings = [
        Finding(id=kind, number=number, examples=tuple(examples[kind][:EXAMPLES]))
        for kind, number in numbers.items()
    ]
    findings.sort(key=lambda finding: (list(Severity).index(finding.severity), list(KINDS).index(finding.id)))
    return Report(database=database.alias, taken_at=taken_at, findings=tuple(findings))
