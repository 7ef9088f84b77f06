"""Fires a periodic task now, beside its schedule. The runs get the present as their tick."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

from django.db import Error

from tenantfair.conf import get_settings
from tenantfair.db import Database
from tenantfair.models import PeriodicTask
from tenantfair.periodic.entries import read_named
from tenantfair.periodic.fan_out import Progress
from tenantfair.periodic.from_settings import SettingsTicker
from tenantfair.periodic.inserting import Outcome, insert_some, without_waiting
from tenantfair.periodic.rows import read_row
from tenantfair.policy import placement


def fire_entry(name: str) -> Counter[str]:
    """Give each tenant of an entry of the settings a run, and return the number of each `Outcome.result`.

    Raises `InvalidEntry`, and whatever the entry's callable raises.
    """
    entry, results = read_named(name, get_settings().periodic[name]), Counter[str]()
    for alias in entry.aliases():
        database = Database(alias)
        progress = Progress(database.now())
        tenants = SettingsTicker(alias).prepare(name, entry, progress.tick, None)
        while not tenants.is_over:
            with without_waiting(database):
                outcomes = tenants.insert_piece(database, progress)
            results.update(outcome.result for outcome in outcomes)
            _note(database, "periodic_note_entry", name, outcomes)
    return results


def fire_row(row: PeriodicTask, *, using: str) -> Counter[str]:
    """Do what `fire_entry()` does for a row of the database `using`, even if it is not enabled."""
    entry = read_row({field.name: getattr(row, field.name) for field in row._meta.concrete_fields}, using)
    home = Database(entry.database or placement.locate(row.tenant))
    run = entry.run(home.now())
    with without_waiting(home):
        outcomes = insert_some(home, [run])
    _note(Database(using), "periodic_note_row", row.pk, outcomes)
    return Counter(outcome.result for outcome in outcomes)


def _note(database: Database, statement: str, key: object, outcomes: Sequence[Outcome]) -> None:
    """Add the runs to the last ones. They are enqueued even if a lock or the role's rights prevent that."""
    run_ids = [outcome.holder for outcome in outcomes if outcome.holder]
    with suppress(Error), without_waiting(database):
        database.execute(statement, {"key": key, "run_ids": run_ids})
