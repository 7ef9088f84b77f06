"""`manage.py tenantfair_move`: move a tenant to another database."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict
from functools import partial
from typing import Any

from django.core.management.base import CommandError, CommandParser

from tenantfair import databases
from tenantfair.core.display import quoted
from tenantfair.management.base import (
    EXIT_INTERRUPTED,
    acting,
    add_actor_argument,
    add_format_argument,
    exit_codes,
    suggestion,
    typed_tenant,
)
from tenantfair.management.bulk import ConfirmedCommand, add_timeout_argument
from tenantfair.management.output import as_json, counted
from tenantfair.models import Partition
from tenantfair.moving import MoveResult, move_tenant


class Command(ConfirmedCommand):
    help = (
        "Move a tenant's limits, unfinished runs and periodic tasks to another database. Run it again to"
        " resume. Exit codes: 0 if it is done, 1 if it is refused or not finished, 2 for wrong usage, 78 for"
        " settings or a schema that do not fit, 130 if it was interrupted."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("tenant", help="the tenant's id")
        parser.add_argument("--from", dest="source", required=True, metavar="ALIAS", help="where it is")
        parser.add_argument("--to", dest="target", required=True, metavar="ALIAS", help="where it goes")
        parser.add_argument(
            "--hold-only",
            action="store_true",
            help="only keep the tenant from starting runs on the target; do this before you switch the map."
            " New runs with a serial key, and those of on_end tasks, then wait for the end of the move",
        )
        add_timeout_argument(parser)
        parser.add_argument("--dry-run", action="store_true", help="check and count only, change nothing")
        add_actor_argument(parser)
        add_format_argument(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        with exit_codes(), acting(options):
            tenant, source, target = typed_tenant(options["tenant"]), options["source"], options["target"]
            route = f"{quoted(tenant)} from {source} to {target}"
            move = partial(move_tenant, tenant, source=source, target=target, timeout=options["timeout"])
            plan = move(dry_run=True)
            if not Partition.objects.using(source).filter(scope_key=tenant).exists():
                self.warn(f"Warning: {source} has no tenant {quoted(tenant)}.{suggestion(tenant, source)}")
            if options["dry_run"]:
                summary = f"would move {route}: {_rows(plan)}; wait for {plan.running:,} running"
                self._print(plan, summary, options, is_interrupted=False)
                return
            result, is_interrupted = self.with_progress(
                partial(move, hold_only=options["hold_only"]), MoveResult(), partial(_progress, plan), options
            )
            is_mapped = databases.for_tenant(tenant) == target
        if is_held := options["hold_only"] and result.held:
            summary = f"held {quoted(tenant)} on {target}; switch the map, then run this without --hold-only"
        else:
            summary = f"{'moved' if result.moved else 'did not finish moving'} {route}: {_rows(result)}"
        self._print(result, summary, options, is_interrupted=is_interrupted)
        if result.moved and not is_mapped:
            self.warn(f"Warning: DATABASE_FOR_TENANT does not name {target} for this tenant yet.")
        if result.moved or is_held:
            return
        if is_interrupted:
            raise CommandError("interrupted; run it again to resume", returncode=EXIT_INTERRUPTED)
        raise CommandError(f"{_obstacle(result, options)}; run it again to resume")

    def _print(
        self, result: MoveResult, summary: str, options: Mapping[str, Any], *, is_interrupted: bool
    ) -> None:
        flags = {"dry_run": options["dry_run"], "interrupted": is_interrupted}
        self.stdout.write(as_json(asdict(result) | flags) if options["format"] == "json" else summary)


def _progress(plan: MoveResult, result: MoveResult) -> tuple[int, int, int]:
    return result.runs, max(result.runs, plan.runs), result.running


def _rows(result: MoveResult) -> str:
    return f"{counted(result.runs)} and {counted(result.periodic_tasks, 'periodic task')}"


def _obstacle(result: MoveResult, options: Mapping[str, Any]) -> str:
    source, target = options["source"], options["target"]
    if result.running:
        return (
            f"the tenant is held on both databases, with {counted(result.running)} still running on {source};"
            " wait, cancel them, or reap their leases if recovery is manual"
        )
    if result.protected:
        return f"foreign keys of other tables keep {counted(result.protected, 'row')} on {source}"
    if result.key_taken:
        return (
            f"{counted(result.key_taken)} must stay on {source} until the unique key is free on {target},"
            " or the rest of the batch has arrived"
        )
    if options["hold_only"]:
        return "the tenant is not held, because other sessions hold locks or the move is past that step"
    return "other sessions hold locks"
