"""`manage.py tenantfair_prune`: delete finished runs that are old enough."""

from __future__ import annotations

from dataclasses import asdict
from datetime import timedelta
from functools import partial
from typing import Any, Final

from django.core.management.base import CommandError, CommandParser

from tenantfair import runs
from tenantfair.management.base import (
    EXIT_USAGE,
    Answer,
    DomainCommand,
    add_common_arguments,
    checked_alias,
    parse_option,
)
from tenantfair.management.values import age, integer
from tenantfair.runs.upkeep.pruning import cutoff
from tenantfair.utils.quantities import spell_duration

positive: Final = integer(1)


class Command(DomainCommand):
    help = (
        "Delete runs that finished longer ago than an age, in small committed batches. Unfinished, waiting"
        " and poisoned runs stay; so do runs that a foreign key of another table protects. Exit codes: 0, 1,"
        " 2 for wrong usage, 78 for settings or a schema that do not fit."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "--older-than",
            # Not `required`: call_command() would have a timedelta read as text.
            type=age,
            metavar="AGE",
            help="required; age since the run finished: '90 minutes', 12h, 7d, 4w",
        )
        parser.add_argument(
            "--batch-size", type=positive, default=1000, metavar="N", help="runs per commit (default: 1000)"
        )
        parser.add_argument(
            "--dry-run", action="store_true", help="try and roll back: count only, delete nothing"
        )
        add_common_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        older_than = parse_option(options["older_than"], age)
        if older_than is None:
            raise CommandError("--older-than is required", returncode=EXIT_USAGE)
        self.on_each(options, partial(self._prune, older_than, options))

    def _prune(self, older_than: timedelta, options: dict[str, Any], alias: str) -> Answer:
        before = cutoff(older_than, using=checked_alias(alias))
        if options["format"] == "table":
            # Printed before the work: the oldest runs are deleted first, so a mistake can be interrupted.
            age_in_words = spell_duration(older_than.total_seconds())
            self.stdout.write(f"cut-off: {before:%Y-%m-%d %H:%M:%S} UTC, {age_in_words} ago")
            self.stdout.flush()
        pruned = runs.prune(
            older_than=older_than,
            batch_size=options["batch_size"],
            dry_run=options["dry_run"],
            tenant_id=runs.ALL_TENANTS,
            using=alias,
        )
        verb = "would delete" if options["dry_run"] else "deleted"
        return Answer(
            f"{verb} {pruned.deleted} finished runs; {pruned.protected} protected by other tables",
            {**asdict(pruned), "dry_run": options["dry_run"], "cutoff": before.isoformat(timespec="seconds")},
        )
