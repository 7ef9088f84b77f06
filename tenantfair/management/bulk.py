"""The base of the commands that cancel or retry the runs that match some filters."""

from __future__ import annotations

from argparse import ArgumentTypeError
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from datetime import datetime, timedelta
from functools import partial
from typing import Any, ClassVar, Final

from django.core.management.base import CommandError, CommandParser
from django.utils import timezone
from django.utils.dateparse import parse_datetime

from tenantfair.core.values import queue_problem
from tenantfair.management.base import (
    EXIT_INTERRUPTED,
    EXIT_USAGE,
    Answer,
    acting,
    aliases_of,
    checked_alias,
    exit_codes,
)
from tenantfair.management.confirming import ConfirmedCommand, counted
from tenantfair.management.scopes import typed_tenant, unknown_tenant_warning
from tenantfair.management.values import DAY, duration
from tenantfair.runs import TENANTLESS, BulkResult
from tenantfair.runs.selection import databases_with_runs, scope_key_of
from tenantfair.runs.states import Transition
from tenantfair.tenants import tenant_text

_age_in_seconds: Final = duration(0, 36_500 * DAY, unit_required=True)


def time_or_age(text: str) -> datetime | timedelta:
    """Read an ISO 8601 date or time, by default in the project's time zone, or an age with a unit."""
    if text[4:5] != "-":
        return timedelta(seconds=_age_in_seconds(text))
    with suppress(ValueError):
        if moment := parse_datetime(text):
            return timezone.make_aware(moment) if timezone.is_naive(moment) else moment
    raise ArgumentTypeError(f"{text!r} is not a time; write it as 2026-03-01 or '2026-03-01 04:00'")


class BulkCommand(ConfirmedCommand):
    """Applies one transition to the runs that match the filters."""

    transition: ClassVar[Transition]
    past_tense: ClassVar[str]

    def act(self, **arguments: Any) -> BulkResult:
        """Call the function of `tenantfair.runs` that does the work."""
        raise NotImplementedError

    def add_arguments(self, parser: CommandParser) -> None:
        whose = parser.add_mutually_exclusive_group()
        whose.add_argument("--tenant", metavar="ID", help="only the runs of this tenant")
        whose.add_argument("--tenantless", action="store_true", help="only the runs without a tenant")
        parser.add_argument("--task", metavar="PATH", help="only the runs of the task with this dotted path")
        parser.add_argument(
            "--state",
            action="append",
            help=f"only the runs in this state; repeatable: {', '.join(self.transition.states)}",
        )
        parser.add_argument("--queue", metavar="NAME", help="only the runs in this queue")
        parser.add_argument(
            "--before", metavar="WHEN", help="only the runs enqueued before a time or age: 2026-03-01, 2h"
        )
        self.add_shared_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        with exit_codes(), acting(options):
            filters = self._filters(options)
            aliases: Sequence[str] = aliases_of(options["database"])
            if "tenant_id" in filters and not options["database"]:
                aliases = databases_with_runs(scope_key_of(filters["tenant_id"]))
            self.on_these(options, aliases, self._prepare(filters, options, aliases))

    def _prepare(
        self, filters: Mapping[str, Any], options: Mapping[str, Any], aliases: Sequence[str]
    ) -> Callable[[str], Answer]:
        """Ask once for all `aliases`, unless told not to, and return the work for one of them."""
        if options["dry_run"] or not options["interactive"]:
            return partial(self._apply, filters, options)
        plans: dict[str, BulkResult] = {}
        errors: dict[str, CommandError] = {}
        for alias in aliases:
            try:
                with exit_codes():
                    plans[alias] = self.act(**filters, using=checked_alias(alias), dry_run=True)
            except CommandError as error:
                errors[alias] = error
        if any(plan.matched for plan in plans.values()):
            parts = [f"{plan.changed:,} on {alias}" for alias, plan in plans.items()]
            parts += [f"{alias} cannot be used and is left out" for alias in errors]
            total = counted(sum(plan.changed for plan in plans.values()))
            where = f" ({', '.join(parts)})" if len(aliases) > 1 else ""
            self.confirm(f"This will {self.transition.name} {total}{where}.")

        def apply_confirmed(alias: str) -> Answer:
            if alias in errors:
                raise errors[alias]
            if plans[alias].matched:
                return self._apply(filters, options, alias)
            self._warn_of_typos(filters, alias)
            return self._answer(plans[alias], options, is_interrupted=False)

        return apply_confirmed

    def _apply(self, filters: Mapping[str, Any], options: Mapping[str, Any], alias: str) -> Answer:
        arguments = {**filters, "using": checked_alias(alias)}
        if options["dry_run"]:
            result, is_interrupted = self.act(**arguments, dry_run=True), False
        else:
            result, is_interrupted = self.with_progress(
                partial(self.act, **arguments), BulkResult(), _progress, options
            )
        if not (result.matched or is_interrupted):
            self._warn_of_typos(filters, alias)
        return self._answer(result, options, is_interrupted=is_interrupted)

    def _filters(self, options: Mapping[str, Any]) -> dict[str, Any]:
        filters = {name: options[name] for name in ("task", "state", "queue", "before")}
        if isinstance(filters["before"], str):
            try:
                filters["before"] = time_or_age(filters["before"])
            except ArgumentTypeError as error:
                raise CommandError(f"--before: {error}", returncode=EXIT_USAGE) from error
        if options["tenantless"]:
            filters["tenant_id"] = TENANTLESS
        elif options["tenant"] is not None:
            filters["tenant_id"] = typed_tenant(tenant_text(options["tenant"]))
        return filters

    def _warn_of_typos(self, filters: Mapping[str, Any], alias: str) -> None:
        if isinstance(tenant_id := filters.get("tenant_id"), str):
            self.warn(unknown_tenant_warning(tenant_id, alias))
        if filters["queue"] is not None and (problem := queue_problem(filters["queue"])):
            self.warn(f"Warning: {problem}.")

    def _answer(self, result: BulkResult, options: Mapping[str, Any], *, is_interrupted: bool) -> Answer:
        verb = f"would {self.transition.name}" if options["dry_run"] else self.past_tense
        rest = result.matched - result.changed - result.locked - result.key_taken
        skipped = {
            "locked": result.locked,
            "whose unique key is taken": result.key_taken,
            "not reached" if is_interrupted else "no longer matching": rest,
        }
        parts = [f"{number:,} {reason}" for reason, number in skipped.items() if number]
        summary = f"{verb} {result.changed:,} of {counted(result.matched, 'matching run')}"
        failure = None
        if is_interrupted:
            failure = CommandError("interrupted; run it again for the rest", returncode=EXIT_INTERRUPTED)
        elif result.locked:
            failure = CommandError(f"other sessions kept {counted(result.locked)} locked; run it again")
        flags = {"dry_run": options["dry_run"], "interrupted": is_interrupted}
        return Answer("; ".join([summary, *parts]), asdict(result) | flags, failure)


def _progress(result: BulkResult) -> tuple[int, int, int]:
    return result.changed + result.key_taken + result.locked, result.matched, 0
