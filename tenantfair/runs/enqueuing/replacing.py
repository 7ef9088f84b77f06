"""Makes a cancel by unique key, and the enqueue that follows it in the same transaction, replace the run.

The cancel cannot see a run that another transaction has yet to commit. The enqueue waits for that run, and
would be dropped as its duplicate. So it repeats the cancel for that run. A lock for each key would do too,
but PostgreSQL's lock table holds only a few thousand.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import product
from uuid import UUID
from weakref import WeakValueDictionary

from django.db import OperationalError, transaction
from django.db.models import QuerySet

from tenantfair.conf import get_settings
from tenantfair.db import Database, sqlstates
from tenantfair.models import Run
from tenantfair.runs.new import Columns, Enqueued


@dataclass(eq=False)
class _Cancel:
    """It lasts as long as Django keeps it as a commit hook, so a rollback forgets it too."""

    repeat: Callable[[UUID], object]
    # The transaction's own later runs, and those that it has been repeated for.
    spared: set[UUID] = field(default_factory=set)

    def __call__(self) -> None:
        """Do nothing."""


def cancels(database: Database) -> WeakValueDictionary[tuple[str | None, ...], _Cancel]:
    """Return the cancels of the open `atomic()` block, by key, scope key and task. None stands for any."""
    state = vars(database.connection) if database.connection.in_atomic_block else {}
    return state.setdefault("_tenantfair_cancels", WeakValueDictionary())  # type: ignore[no-any-return]


def note_cancel(database: Database, key: tuple[str | None, ...], repeat: Callable[[UUID], object]) -> None:
    """Note a cancel. `repeat` cancels the run with the given id, if that matches the same filters."""
    if database.connection.in_atomic_block:
        cancels(database)[key] = cancel = _Cancel(repeat)
        transaction.on_commit(cancel, using=database.alias)


def makes_way(database: Database, row: Columns, run: Enqueued) -> bool:
    """Cancel the run that has the key of `row`, if that was missed. Return whether to insert again."""
    keys = product([row.unique_key], [row.tenant_id or "", None], [row.task_path, None])
    missed = [each for each in map(cancels(database).get, keys) if each and run.run_id not in each.spared]
    for cancel in missed:
        cancel.spared.add(run.run_id)
        if not run.is_new:
            cancel.repeat(run.run_id)
    return bool(missed) and not run.is_new


def wait_for(runs: QuerySet[Run]) -> bool:
    """Wait for the transactions that have locked `runs`, as for a key. Return whether they have ended."""
    database = Database(runs.db)
    try:
        with database.read_committed():
            database.execute("set_lock_timeout", [f"{round(get_settings().unique_key_timeout * 1000)}ms"])
            list(runs.select_for_update(no_key=True, of=("self",)).values_list("pk"))
            transaction.set_rollback(True, using=database.alias)
    except OperationalError as error:
        if sqlstates.sqlstate(error) not in {sqlstates.LOCK_NOT_AVAILABLE, sqlstates.DEADLOCK_DETECTED}:
            raise
        return False
    return True
