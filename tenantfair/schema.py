"""Compares a database's schema with the one that this version needs.

A worker refuses to start on a mismatch, which would otherwise show only later, as wrong counts or unclaimed
runs. Of the functions it demands only those that Python calls, so that a later release can change the others.
Objects that a project adds to the app's tables are ignored.

A migration of a later release is a mismatch too, unless its name ends with `_fits_NNNN`. Code that has the
migration of that number may go on.
"""

from __future__ import annotations

import pkgutil
import re
from collections import Counter
from collections.abc import Collection, Iterator
from importlib import import_module
from itertools import filterfalse
from typing import Any, Final, NamedTuple

from django.apps import apps
from django.db import connections, migrations, router
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.state import ProjectState
from django.db.models import UniqueConstraint

from tenantfair import databases
from tenantfair.db import Database
from tenantfair.exceptions import SchemaMismatch
from tenantfair.sql import manifest

APP: Final = "tenantfair"
MIN_SERVER_VERSION: Final = 150_000
INSTALL_LATER_VERSION: Final = "Install the version of tenantfair that this database was migrated with."

# Listed now, because an upgrade may replace or remove the files while this process runs.
_MIGRATION_MODULES: Final = sorted(
    module.name
    for module in pkgutil.iter_modules(import_module(f"{APP}.migrations").__path__)
    if not module.name.startswith("_")
)

# The argument types of each function, as schema_shape.sql prints them.
FUNCTIONS: Final = {
    name: ", ".join(function.argument_types).replace("timestamptz", "timestamp with time zone")
    for name, function in manifest.functions().items()
}

# The triggers by table and name, each with its timing.
TRIGGERS: Final = {
    f"{definition.partition(' ON ')[2].split()[0]}.{name}": "deferred" if "DEFERRED" in definition else ""
    for name, definition in manifest.triggers().items()
}

# The objects that the SQL files add to those of the models.
_OTHER_COLUMNS: Final = {
    "tenantfair_pending": (
        *("xid", "opens", "scope_key", "delta", "gathers", "due_at", "place", "total"),
        *("batch_id", "completed", "failed", "cancelled", "cancels", "adds_to", "serial_key", "queue_name"),
    ),
    "tenantfair_absorbed": (
        *("id", "xid", "scope_key", "unique_key", "task_path", "run"),
        *("keyless_run", "serial_key"),
    ),
    "tenantfair_nudge": ("ring_position", "scope_key", "queue_name", "era"),
    "tenantfair_alarm": (
        *("ring_position", "scope_key", "due_at", "claimed_at", "is_limited"),
        *("recheck_since", "era"),
    ),
    "tenantfair_handover": (
        *("scope_key", "serial_key", "not_before", "run_id", "claim_token", "queue_name", "claimed_by"),
        *("end_key", "batch_id", "due_at", "held_until"),
    ),
    "tenantfair_era": ("newest", "open", "began", "carried"),
    "tenantfair_cursor": ("queues", "ring_position", "laps", "lap_end", "turn_used"),
    "tenantfair_roster": (
        *("group_key", "scope_key", "is_queued", "queue_name", "due_at", "ready_at", "reason", "claimed_at"),
        *("line", "queue_sets", "is_for_rest", "turn", "holds_slots"),
    ),
}
OTHERS: Final = (
    *(("column", f"{table}.{column}") for table, columns in _OTHER_COLUMNS.items() for column in columns),
    ("constraint", "tenantfair_partition_parent"),
    ("constraint", "tenantfair_schedule_partition"),
    ("index", "tenantfair_absorbed_ends"),
    ("index", "tenantfair_absorbed_key"),
    ("index", "tenantfair_alarm_claimed"),
    ("index", "tenantfair_alarm_due"),
    ("index", "tenantfair_alarm_recheck"),
    ("index", "tenantfair_alarm_ring"),
    ("index", "tenantfair_handover_key"),
    ("index", "tenantfair_handover_place"),
    ("index", "tenantfair_nudge_era"),
    ("index", "tenantfair_nudge_queue"),
    ("index", "tenantfair_nudge_ring"),
    ("index", "tenantfair_pending_xid"),
    ("index", "tenantfair_roster_claimed"),
    ("index", "tenantfair_roster_limited"),
    ("index", "tenantfair_roster_line"),
    ("index", "tenantfair_roster_member"),
    ("index", "tenantfair_roster_slots"),
    ("index", "tenantfair_roster_timer"),
)


class Problem(NamedTuple):
    """One difference from the schema that this version needs.

    `kind` and `name` identify the object, such as "trigger" and its key in `TRIGGERS`. With `blocks_queries`,
    the package's statements may fail on this database.
    """

    kind: str
    name: str
    text: str
    blocks_queries: bool = False


class _Object(NamedTuple):
    """One installed object: its definition, and its fault if it has one."""

    kind: str
    name: str
    detail: str
    fault: str | None


def verify(using: str | None = None) -> None:
    """Raise `SchemaMismatch`, with every problem and the remedy, unless the schema fits this version."""
    if texts := problems(using):
        raise SchemaMismatch(texts, remedy(databases.default(using).alias))


def verify_for_worker(using: str) -> None:
    """Do what `verify()` does, and also demand the last migration, which may change more than functions."""
    verify(using)
    if pending := pending_migrations(using):
        raise SchemaMismatch([f"migration {name} is not applied" for name in pending], remedy(using))


def problems(using: str | None = None) -> list[str]:
    """Return what keeps a worker from starting, one sentence each: what was found and what is needed."""
    return [problem.text for problem in diagnose(databases.default(using), manifest.entry_points())]


def object_problems(using: str) -> list[str]:
    """Return the tables, triggers, functions and other objects that are missing or do not work."""
    return [problem.text for problem in _object_problems(Database(using), _known_functions(using))]


def diagnose(database: Database, functions: Collection[str] | None = None) -> list[Problem]:
    """Return the problems of the server, of the applied migrations and of the installed objects.

    Of the functions it looks at `functions`, and by default at all that this version can judge.
    """
    try:
        database.require_postgresql()
    except SchemaMismatch as mismatch:
        return [Problem("server", "vendor", text, blocks_queries=True) for text in mismatch.problems]
    objects = _object_problems(database, functions or _known_functions(database.alias))
    return [*_server_problems(database), *_migration_problems(database.alias), *objects]


def _known_functions(alias: str) -> Collection[str]:
    """Return all functions, or only the entry points if a later version has installed its own."""
    return manifest.entry_points() if later_migrations(alias) else FUNCTIONS


def remedy(alias: str) -> str:
    """Return the command that brings the database on `alias` to the schema this version needs."""
    try:
        Database(alias).require_postgresql()
    except SchemaMismatch as mismatch:
        return mismatch.remedy
    if not all(map(_fits, later_migrations(alias))):
        return INSTALL_LATER_VERSION
    if pending_migrations(alias):
        return f"Run `manage.py migrate tenantfair --database={alias}`."
    return f"Run `manage.py tenantfair_doctor --reinstall --fix --database={alias}`; it names what is left."


def _server_problems(database: Database) -> Iterator[Problem]:
    version, encoding, _ = database.one("server_facts")
    if version < MIN_SERVER_VERSION:
        text = f"found PostgreSQL {version // 10_000}, need {MIN_SERVER_VERSION // 10_000} or newer"
        yield Problem("server", "version", text, blocks_queries=True)
    if encoding != "UTF8":
        text = f"found the server encoding {encoding}, need UTF8"
        yield Problem("server", "encoding", text, blocks_queries=True)


def _migration_problems(alias: str) -> Iterator[Problem]:
    for name in filterfalse(_fits, later_migrations(alias)):
        text = f"found migration {name} applied, which this version does not have"
        yield Problem("migration", name, text, blocks_queries=True)
    pending = pending_migrations(alias)
    # On a new database a project's data migration may run before the last one, which then changes nothing.
    if pending == shipped_migrations()[-1:] and _has_todays_functions(alias):
        return
    for name in pending:
        yield Problem("migration", name, f"migration {name} is not applied")


def _has_todays_functions(alias: str) -> bool:
    shipped = {name: function.body for name, function in manifest.functions().items()}
    return function_sources(Database(alias)) == shipped


def _object_problems(database: Database, functions: Collection[str]) -> Iterator[Problem]:
    objects = _objects(database)
    if not objects:
        yield _faulty("table", "tenantfair_run", "missing")
        return
    details = {(each.kind, each.name): each.detail for each in objects}
    structure = list(_structure())
    yield from (_faulty(kind, name, "missing") for kind, name in structure if (kind, name) not in details)
    for name, timing in TRIGGERS.items():
        if ("trigger", name) not in details:
            yield _faulty("trigger", name, "missing")
        elif details["trigger", name] != timing:
            yield _faulty("trigger", name, f"not {timing or 'immediate'}")
    overloads = Counter(each.name for each in objects if each.kind == "function")
    for name in sorted(functions):
        arguments = FUNCTIONS[name]
        if overloads[name] != 1:
            text = f"found {overloads[name]} functions {name}, need exactly {name}({arguments})"
            yield Problem("function", name, text, blocks_queries=True)
        elif (installed := details["function", name]) != arguments:
            text = f"found {name}({installed}), need {name}({arguments})"
            yield Problem("function", name, text, blocks_queries=True)
    ours = {
        *structure,
        *(("trigger", name) for name in TRIGGERS),
        *(("function", name) for name in functions),
    }
    for kind, name, _, fault in objects:
        if fault and (kind, name) in ours:
            yield _faulty(kind, name, fault)


def _faulty(kind: str, name: str, fault: str) -> Problem:
    return Problem(kind, name, f"{kind} {name} is {fault}", blocks_queries=kind in {"table", "column"})


def tables() -> list[str]:
    return [*(model._meta.db_table for model in apps.get_app_config(APP).get_models()), *_OTHER_COLUMNS]


def _structure() -> Iterator[tuple[str, str]]:
    """Yield the kind and name of each column, constraint and index that this version needs."""
    for model in apps.get_app_config(APP).get_models():
        table = model._meta.db_table
        yield from (("column", f"{table}.{field.column}") for field in model._meta.concrete_fields)
        for constraint in model._meta.constraints:
            # PostgreSQL has no partial unique constraint, so Django creates an index for it.
            is_index = isinstance(constraint, UniqueConstraint) and constraint.condition is not None
            yield "index" if is_index else "constraint", constraint.name
        yield from (("index", index.name) for index in model._meta.indexes)
    yield from OTHERS


def _objects(database: Database) -> list[_Object]:
    params = {
        "definers": _functions_with("SECURITY DEFINER"),
        "planned": _functions_with("SET plan_cache_mode"),
        "bound": _functions_with("SET search_path"),
    }
    return [_Object(*row) for row in database.rows("schema_shape", params)]


def _functions_with(clause: str) -> list[str]:
    return [name for name, function in manifest.functions().items() if clause in function.header]


def function_sources(database: Database) -> dict[str, str]:
    """Return the installed body of each of our functions by name, as PostgreSQL keeps it."""
    return dict(database.rows("function_sources"))


def has_tables(using: str) -> bool:
    """Return whether the search path of the alias `using` leads to our tables."""
    return bool(Database(using).value("table_exists", {"table": "tenantfair_run"}))


def is_installed(using: str) -> bool:
    """Return whether the tables that are no models exist, which come with the triggers and functions."""
    return bool(Database(using).value("table_exists", {"table": "tenantfair_pending"}))


def shipped_migrations() -> list[str]:
    """Return the names of this version's migrations in order, without the one that joins them."""
    return _MIGRATION_MODULES[1:]


def applied_migrations(alias: str) -> set[str] | None:
    """Return the applied migrations, or None if the app's tables were created without migrations."""
    if MigrationLoader.migrations_module(APP)[1]:
        return None  # MIGRATION_MODULES turns our migrations off, or replaces them
    # Not through Django's recorder, which lists all tables first. A worker asks every few seconds.
    database = Database(alias)
    is_recorded = database.value("table_exists", {"table": "django_migrations"})
    applied = {name for (name,) in database.rows("applied_migrations")} if is_recorded else set()
    # TEST["MIGRATE"] = False turns migrations off only while the test database is created.
    return None if not applied and has_tables(alias) else applied


def pending_migrations(using: str) -> list[str]:
    """Return which of this version's migrations have not run on the alias `using`."""
    applied = applied_migrations(using)
    return [] if applied is None else [name for name in shipped_migrations() if name not in applied]


def later_migrations(using: str) -> list[str]:
    """Return the migrations that have run on the alias `using` and that this version does not have."""
    applied = applied_migrations(using)
    return [] if applied is None else sorted(applied.difference(_MIGRATION_MODULES))


def _fits(later_migration: str) -> bool:
    promise = re.search(r"_fits_(\d{4})$", later_migration)
    return promise is not None and promise[1] <= shipped_migrations()[-1][:4]


def prepare_unmigrated(using: str, **_: Any) -> None:
    """Install the functions that the tables' constraints call before tables are created without migrations.

    This receives `pre_migrate`. It does nothing unless MIGRATION_MODULES turns off the migrations of this app
    and the tables do not exist yet.
    """
    if (
        _migrations_are_off()
        and connections[using].vendor == "postgresql"
        and router.allow_migrate_model(using, apps.get_model(APP, "Run"))
        and not has_tables(using)
    ):
        _install(using, shipped_migrations()[0])


def install_unmigrated(using: str) -> None:
    """Install triggers and functions into tables that were created without migrations, once.

    It does nothing unless MIGRATION_MODULES turns off the migrations of this app, as test settings may, and
    the objects do not exist yet.
    """
    if _migrations_are_off() and has_tables(using) and not is_installed(using):
        _install(using, _MIGRATION_MODULES[0])


def _migrations_are_off() -> bool:
    return MigrationLoader.migrations_module(APP)[0] is None


def _install(using: str, migration: str) -> None:
    state = ProjectState()
    with connections[using].schema_editor(atomic=True) as editor:
        for operation in import_module(f"{APP}.migrations.{migration}").Migration.operations:
            if isinstance(operation, migrations.RunSQL):
                operation.database_forwards(APP, editor, state, state)
