"""`manage.py tenantfair_explain`: why a run, a batch or a tenant waits."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import asdict
from functools import partial
from typing import Any
from uuid import UUID

from django.core.management.base import CommandError, CommandParser, no_translations

from tenantfair import databases, runs
from tenantfair.conf import get_settings
from tenantfair.core.display import printable, scope_label
from tenantfair.core.task_paths import UnknownTask, find_task
from tenantfair.exceptions import InvalidRun, RunNotFound
from tenantfair.management.base import (
    EXIT_USAGE,
    Answer,
    DomainCommand,
    add_common_arguments,
    alias_of,
    checked_alias,
    exit_codes,
    typed_tenant,
    unknown_tenant_warning,
)
from tenantfair.management.output import json_value
from tenantfair.monitoring import pacing
from tenantfair.runs.reading.searching import ids_ending_in, short_id_in
from tenantfair.tenants import TENANTLESS_SCOPE

# The fields in the table. The sentence above it states the others.
_ROWS = (
    "reason",
    "batch_id",
    "unfinished",
    "run_id",
    "tenant_id",
    "queue",
    "held_by",
    "locked_by",
    "lock_holder",
    "in_front",
    "behind",
    "due_at",
    "limited_by",
    "parent",
    "running",
    "cap",
    "next_token_at",
    "ahead",
    "max_other_starts",
    "workers",
    "threads",
    "reserve_workers",
    "isolation",
)


class Command(DomainCommand):
    help = (
        "Say why a run, a batch or a tenant waits, and what would help. Changes nothing. Exit codes: 0, 1 for"
        " an unknown id, 2 for wrong usage, 78 for settings or a schema that do not fit."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        add_common_arguments(parser)
        parser.add_argument(
            "run_id", nargs="?", metavar="RUN_ID", help="the id of a run or a batch, or its last 8 digits"
        )
        parser.add_argument("--tenant", metavar="TENANT", help="explain this tenant's longest-waiting run")
        parser.add_argument(
            "--tenantless", action="store_true", help="the same for the runs without a tenant"
        )

    @no_translations
    def handle(self, *args: Any, **options: Any) -> None:
        run_id, tenant = options["run_id"], options["tenant"]
        if (run_id is not None) + (tenant is not None) + options["tenantless"] != 1:
            raise CommandError("give exactly one of RUN_ID, --tenant and --tenantless", returncode=EXIT_USAGE)
        with exit_codes():
            if run_id is not None:
                using = options["database"] and alias_of(options["database"])
                alias, explanation = _explain_run(run_id, using)
                self.on_one(options, alias, lambda _: _answer(explanation))
            else:
                tenant_id = None if tenant is None else typed_tenant(tenant)
                self.on_tenant(options, tenant_id, partial(self._explain_tenant, tenant_id))

    def _explain_tenant(self, tenant_id: str | None, alias: str) -> Answer:
        self.warn(unknown_tenant_warning(tenant_id, checked_alias(alias)))
        return _answer(pacing.explain_tenant(tenant_id, using=alias))


def _answer(explanation: runs.Explanation) -> Answer:
    values = asdict(explanation)
    document = {**values, "sentence": explanation.sentence, "advice": explanation.advice}
    return Answer(f"{explanation}\n\n{_table(values)}", document)


def _explain_run(text: str, using: str | None) -> tuple[str, runs.Explanation]:
    """Return the database that has the run or the batch, and the explanation."""
    digits = short_id_in(text)

    def explain_on(alias: str) -> tuple[str, runs.Explanation]:
        run_id = text.strip() if digits is None else _whole_id(digits, alias)
        # An explanation knows the options only of a task that has been imported.
        with suppress(UnknownTask, RunNotFound):
            find_task(runs.get(run_id, tenant_id=runs.ALL_TENANTS, using=checked_alias(alias)).task_path)
        explanation = runs.explain(run_id, tenant_id=runs.ALL_TENANTS, using=checked_alias(alias))
        if explanation.moved_to is not None and explanation.run_id is not None:
            # The tenant has left, so another database may have a newer copy.
            raise databases.InTransit(explanation.run_id, (alias, explanation))
        return alias, explanation

    try:
        return databases.search(explain_on, using)
    except InvalidRun as error:
        raise CommandError(
            f"{printable(str(error))}. For a tenant use --tenant.", returncode=EXIT_USAGE
        ) from error
    except RunNotFound as error:
        if digits is not None:
            raise CommandError(
                f"no unfinished or recent run has an id that ends in {digits}, nor a batch; give the whole id"
            ) from error
        raise CommandError(
            f"no run has the id {error.run_id}, nor a batch; it may have been pruned"
        ) from error


def _whole_id(digits: str, alias: str) -> str:
    found = [str(each) for each in ids_ending_in(digits, databases.get(checked_alias(alias)))]
    if not found:
        raise RunNotFound(UUID(digits.zfill(32)))
    if len(found) > 1:
        raise CommandError(f"several ids end in {digits}: {', '.join(found[:5])}", returncode=EXIT_USAGE)
    return found[0]


def _table(values: dict[str, Any]) -> str:
    cells = values | {"tenant_id": scope_label(values["tenant_id"] or TENANTLESS_SCOPE)}
    if not (values["tenant_id"] or get_settings().has_tenants):
        cells["tenant_id"] = None
    if values["held_by"] is not None:
        cells["held_by"] = scope_label(values["held_by"])
    cells["reserve_workers"] = ", ".join(values["reserve_workers"]) or None
    if not values["ahead_is_exact"]:
        cells["ahead"] = f"{values['ahead']}+"
    rows = [(name.replace("_", " "), cells[name]) for name in _ROWS if cells[name] is not None]
    width = max(len(label) for label, _ in rows)
    return "\n".join(f"{label:{width}}  {printable(str(json_value(value)))}" for label, value in rows)
