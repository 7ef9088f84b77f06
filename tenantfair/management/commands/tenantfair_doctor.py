"""`manage.py tenantfair_doctor`: say what is wrong with a database, and repair what can be computed."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from django.core.management.base import CommandError, CommandParser

from tenantfair import doctor
from tenantfair.core.display import printable
from tenantfair.doctor import Change, Limits, Report, Severity
from tenantfair.management.base import EXIT_CONFIG, Answer, DomainCommand, add_common_arguments
from tenantfair.management.values import duration
from tenantfair.utils.quantities import DAY

seconds: Final = duration(0, 365 * DAY)


class Command(DomainCommand):
    help = (
        "Say what is wrong with a database, from one consistent snapshot; nothing is locked. Reads every run,"
        " finished ones too, and imports the tasks of unfinished ones. Exit codes: 0 nothing grave or wrong,"
        " 1 findings, 2 for wrong usage, 78 for settings or a schema that do not fit."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "--fix",
            action="store_true",
            help="recompute counts; restore missing rows of tenants and the policy; advance"
            " sequences that are behind; wake tenants whose wake-up was lost; say what was changed",
        )
        parser.add_argument(
            "--reinstall",
            action="store_true",
            help="first recreate the functions and triggers, and print which were wrong",
        )
        for name, default, what in (
            ("stalled", Limits().stalled_after, "work could have started for so long and has not"),
            ("snapshot", Limits().snapshot_after, "a transaction this old keeps vacuum from its work"),
        ):
            parser.add_argument(
                f"--{name}-after",
                type=seconds,
                default=default,
                metavar="DURATION",
                help=f"{what} (default: {default:g}s)",
            )
        add_common_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        self.on_each(options, partial(_examine, options))


def _examine(options: dict[str, Any], alias: str) -> Answer:
    limits = Limits(stalled_after=options["stalled_after"], snapshot_after=options["snapshot_after"])
    changes: list[Change] = []
    if options["reinstall"]:
        changes += doctor.reinstall(alias)
    report = doctor.examine(alias, limits)
    if options["fix"] and report.fits:
        changes += doctor.repair(alias)
        report = doctor.examine(alias, limits)
    failure = None
    if not report.fits:
        failure = CommandError("the schema does not fit, so nothing is repaired", returncode=EXIT_CONFIG)
    elif report.count(Severity.GRAVE) or report.count(Severity.WRONG):
        failure = CommandError(_summary(report))
    return Answer("\n".join(map(printable, _lines(report, changes))), _document(report, changes), failure)


def _summary(report: Report) -> str:
    if not report.findings:
        return "nothing found"
    return "found " + ", ".join(f"{report.count(severity)} {severity.value}" for severity in Severity)


def _lines(report: Report, changes: list[Change]) -> Iterator[str]:
    yield from (f"changed  {change}" for change in changes)
    for finding in report.findings:
        yield f"{finding.severity.value}: {finding.id} ({finding.number})"
        yield f"    {finding.meaning}"
        yield from (f"    - {example}" for example in finding.examples)
        if finding.number > len(finding.examples):
            yield f"    - and {finding.number - len(finding.examples)} more"
        yield f"    {finding.remedy}"
    yield _summary(report)


def _document(report: Report, changes: list[Change]) -> dict[str, Any]:
    return {
        "database": report.database,
        "taken_at": report.taken_at,
        "schema_fits": report.fits,
        "changes": changes,
        "findings": [
            {
                "id": finding.id,
                "severity": finding.severity.value,
                "number": finding.number,
                "examples": finding.examples,
                "meaning": finding.meaning,
                "remedy": finding.remedy,
            }
            for finding in report.findings
        ],
    }
