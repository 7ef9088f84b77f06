"""`manage.py tenantfair_health`: compare a domain's figures with thresholds, and answer by exit code."""

from __future__ import annotations

from argparse import ArgumentTypeError
from collections.abc import Callable, Iterator
from dataclasses import fields
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Final

from django.core.management.base import CommandError, CommandParser

from tenantfair import monitoring, schema
from tenantfair.conf import get_settings
from tenantfair.core.display import printable, scope_label
from tenantfair.db import Database
from tenantfair.db.dedicated import reading_within
from tenantfair.management.base import Answer, DomainCommand, add_common_arguments, exit_codes, row_limit
from tenantfair.management.output import as_table
from tenantfair.management.values import duration
from tenantfair.monitoring import Problem, Thresholds, Totals, Wait, findings
from tenantfair.monitoring.findings.records import DURATIONS, KINDS, RECENT_MINUTES
from tenantfair.utils.quantities import DAY, HOUR

_seconds: Final = duration(0, 365 * DAY)

# By field of `Thresholds`.
_HELP: Final = {
    "max_stall": "how long a tenant that could start a run may go without a start",
    "max_standstill": "how long tenants may wait behind runs of which none ends or reports progress",
    "max_wait": "how long a due run may wait if no pause, cap or rate explains it",
    "max_due": "how many runs may be due",
    "min_workers": "how many workers must be alive",
    "max_expired_leases": "how many leases may have expired",
    "max_failures": f"how many runs may fail in {RECENT_MINUTES} minutes",
    "max_failure_rise": "by what factor the failed part of the finished runs may rise",
    "max_failure_percent": "how many of 100 finished runs may fail",
    "max_run_time": "how long an attempt may run without a warning",
    "max_batch_age": "how long a batch may be open without a warning",
}


class Command(DomainCommand):
    help = (
        "Say whether workers and tasks are healthy, for probes and alerts. Reads a bounded number of rows and"
        " changes nothing. Exit codes: 0 healthy, 1 a problem or no answer from the database, 2 for wrong"
        " usage, 78 for settings or a schema that do not fit."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        for name, what in _HELP.items():
            default = getattr(Thresholds(), name)
            is_time = name in DURATIONS
            default_text = (
                "off" if default is None else f"{default.total_seconds():g}s" if is_time else default
            )
            parser.add_argument(
                f"--{name.replace('_', '-')}",
                type=_or_off(_seconds if is_time else row_limit),
                default=default,
                metavar="DURATION" if is_time else "N",
                help=f"{what}, or 'off' (default: {default_text})",
            )
        for flag, what in (
            ("--only", "look only for these kinds of problems and warnings, such as no_worker,stalled"),
            ("--ignore", "do not look for these kinds, such as retry_loop"),
            ("--strict", "count these kinds as problems even if only one tenant causes them"),
        ):
            parser.add_argument(flag, type=_kinds, action="extend", metavar="KIND,...", help=what)
        parser.add_argument(
            "--timeout",
            type=duration(0.1, HOUR),
            default=5.0,
            metavar="DURATION",
            help="how long to wait for a connection, and then for the answers (default: 5s)",
        )
        parser.add_argument("--show-tenants", action="store_true", help="name the tenants that are affected")
        add_common_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        only, ignored, strict = (_given_kinds(options[name]) for name in ("only", "ignore", "strict"))
        with exit_codes():
            limits = {name: _threshold(name, options[name]) for name in _HELP}
            thresholds = Thresholds(strict=(*only, *strict), **limits)
        kinds = [kind for kind in only or KINDS if kind not in ignored]
        self.on_each(options, partial(_probe, thresholds, kinds, options))


def _probe(thresholds: Thresholds, kinds: list[str], options: dict[str, Any], alias: str) -> Answer:
    Database(alias).require_postgresql()
    with reading_within(options["timeout"], alias):
        schema.verify(alias)
        figures = monitoring.read(using=alias)
        everything = findings.find(figures, thresholds, kinds)
        problems = [each for each in everything if not each.is_warning]
        warnings = [each for each in everything if each.is_warning]
        totals = {field.name: getattr(figures.totals, field.name) for field in fields(Totals)}
        totals["retrying"] = figures.retries.count
        waits = list(figures.worst_waits().values())
    show_tenants = options["show_tenants"]
    document = {
        "database": alias,
        "healthy": not problems,
        "problems": [_problem_as_json(problem, show_tenants) for problem in problems],
        "warnings": [_problem_as_json(warning, show_tenants) for warning in warnings],
        "totals": totals,
        "waits": [_wait_as_json(wait, show_tenants) for wait in waits],
        "all_tenants_measured": figures.is_complete,
    }
    found = ", ".join(dict.fromkeys(problem.kind for problem in problems))
    text = "\n\n".join(_paragraphs(problems, warnings, totals, waits, show_tenants))
    return Answer(text, document, CommandError(f"unhealthy: {found}") if problems else None)


def _threshold(name: str, value: Any) -> Any:
    return timedelta(seconds=value) if name in DURATIONS and isinstance(value, int | float) else value


def _kinds(text: str) -> list[str]:
    kinds = [kind.strip() for kind in text.split(",")]
    if unknown := [kind for kind in kinds if kind not in KINDS]:
        raise ArgumentTypeError(f"{unknown[0]!r} is not one of {', '.join(KINDS)}")
    return kinds


def _given_kinds(given: str | list[str] | None) -> list[str]:
    """Return the kinds of an option. `call_command()` passes its keywords on without parsing them."""
    try:
        return _kinds(given if isinstance(given, str) else ",".join(given)) if given else []
    except ArgumentTypeError as error:
        raise CommandError(error, returncode=2) from None


def _or_off(read: Callable[[str], object]) -> Callable[[str], object]:
    return lambda text: None if text.strip().lower() == "off" else read(text)


def _wait_as_json(wait: Wait, show_tenants: bool) -> dict[str, object]:
    tenant = {"scope_key": wait.scope_key} if show_tenants else {}
    return {"cause": wait.cause, "seconds": wait.wait.total_seconds(), "queue": wait.queue, **tenant}


def _problem_as_json(problem: Problem, show_tenants: bool) -> dict[str, object]:
    return {
        "kind": problem.kind,
        "value": problem.value,
        "threshold": problem.threshold,
        "message": problem.message,
        "wait": problem.wait and _wait_as_json(problem.wait, show_tenants),
        "task": problem.task_path or None,
        "error": problem.error or None,
        **({"scope_key": _tenant_of(problem), "held_by": problem.held_by} if show_tenants else {}),
    }


def _tenant_of(problem: Problem) -> str | None:
    return problem.wait.scope_key if problem.wait else problem.scope_key


def _line(problem: Problem, show_tenants: bool) -> str:
    # A lock or a standby holds every tenant up alike.
    tenant = _tenant_of(problem) if show_tenants and not problem.waits_for else None
    suffix = "" if tenant is None else f" Tenant: {scope_label(tenant)}"
    if show_tenants and problem.held_by is not None:
        suffix += f". Threads held by: {scope_label(problem.held_by)}"
    return printable(f"{problem.kind}: {problem.message}{suffix}")


def _paragraphs(
    problems: list[Problem],
    warnings: list[Problem],
    totals: dict[str, object],
    waits: list[Wait],
    show_tenants: bool,
) -> Iterator[str]:
    lines = [_line(problem, show_tenants) for problem in problems] or ["healthy"]
    yield "\n".join([*lines, *(f"warning: {_line(warning, show_tenants)}" for warning in warnings)])
    yield as_table(
        ("figure", "value"),
        [
            (name, value.isoformat(timespec="seconds") if isinstance(value, datetime) else value)
            for name, value in totals.items()
            if name != "tenants" or get_settings().has_tenants
        ],
    )
    if waits:
        columns = 4 if show_tenants else 3
        rows = [
            (wait.cause, f"{wait.wait.total_seconds():.0f} s", wait.queue, scope_label(wait.scope_key))
            for wait in waits
        ]
        yield as_table(
            ("cause", "longest wait", "queue", "tenant")[:columns], [row[:columns] for row in rows]
        )
