"""`manage.py tenantfair_remove_tenant`: delete a tenant's runs, periodic tasks and limits."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict
from functools import partial
from typing import Any

from django.core.management.base import CommandError, CommandParser

from tenantfair import runs
from tenantfair.core.display import quoted
from tenantfair.management.base import (
    EXIT_INTERRUPTED,
    Answer,
    acting,
    checked_alias,
    exit_codes,
    suggestion,
    typed_tenant,
)
from tenantfair.management.bulk import ConfirmedCommand, add_timeout_argument
from tenantfair.management.output import counted
from tenantfair.runs import RemovalResult


class Command(ConfirmedCommand):
    help = (
        "Pause a tenant, cancel its runs, wait for those that are running, and delete its runs, periodic"
        " tasks and limits. Run it again to resume. Exit codes: 0 if the tenant is gone, 1 if it is not,"
        " 2 for wrong usage, 78 for settings or a schema that do not fit, 130 if it was interrupted."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument("tenant", help="the tenant's id")
        add_timeout_argument(parser)
        self.add_shared_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        with exit_codes(), acting(options):
            tenant = typed_tenant(options["tenant"])
            self.on_tenant(options, tenant, partial(self._remove, tenant, options))

    def _remove(self, tenant: str, options: Mapping[str, Any], alias: str) -> Answer:
        checked_alias(alias)
        remove = partial(runs.remove_tenant, tenant, timeout=options["timeout"], using=options["database"])
        plan = remove(dry_run=True)
        if plan.remains_on is not None:
            self.warn(f"Warning: {quoted(tenant)} is on {plan.remains_on}, and stays there.")
        elif plan.removed:
            self.warn(f"Warning: there is no tenant {quoted(tenant)}.{suggestion(tenant, alias)}")
        if plan.removed or options["dry_run"]:
            summary = "nothing to remove" if plan.removed else f"would {_describe(plan, tenant)}"
            return Answer(summary, asdict(plan) | {"dry_run": options["dry_run"], "interrupted": False})
        if options["interactive"]:
            self.confirm(f"This will {_describe(plan, tenant)}. It cannot be undone.")
        result, is_interrupted = self.with_progress(
            remove, RemovalResult(), partial(_progress, plan), options
        )
        summary = (
            f"{'removed' if result.removed else 'did not remove'} {_object(result, tenant)}: cancelled"
            f" {counted(result.cancelled)}, deleted {_rows(result)}"
        )
        if result.removed:
            failure = None
        elif is_interrupted:
            failure = CommandError("interrupted; run it again to resume", returncode=EXIT_INTERRUPTED)
        else:
            failure = CommandError(f"{_obstacle(result)}; run it again to resume")
        return Answer(summary, asdict(result) | {"dry_run": False, "interrupted": is_interrupted}, failure)


def _progress(plan: RemovalResult, result: RemovalResult) -> tuple[int, int, int]:
    done = result.cancelled + result.deleted
    return done, max(done, plan.cancelled + plan.deleted), result.running


def _rows(result: RemovalResult) -> str:
    return f"{counted(result.deleted)} and {counted(result.periodic_tasks, 'periodic task')}"


def _object(result: RemovalResult, tenant: str) -> str:
    return quoted(tenant) if result.remains_on is None else f"only this database's rows of {quoted(tenant)}"


def _describe(plan: RemovalResult, tenant: str) -> str:
    return (
        f"remove {_object(plan, tenant)}: cancel {counted(plan.cancelled)}, wait for"
        f" {plan.running:,} running, delete {_rows(plan)}"
    )


def _obstacle(result: RemovalResult) -> str:
    if result.running:
        return f"{counted(result.running)} still running; wait, or stop the work with tenantfair_cancel"
    if result.protected:
        return f"foreign keys of other tables protect {counted(result.protected, 'row')}"
    return "runs keep arriving, or other sessions hold locks"
