"""`manage.py tenantfair_caps`: list, set and reset caps, the default cap and the scan budget."""

from __future__ import annotations

from argparse import SUPPRESS, ArgumentParser, ArgumentTypeError
from contextlib import suppress
from dataclasses import asdict
from typing import Any

from django.core.management.base import CommandError, CommandParser
from django.db import transaction

from tenantfair import policy
from tenantfair.conf import get_settings
from tenantfair.display import quoted, scope_label
from tenantfair.exceptions import StaleVersion
from tenantfair.management.base import (
    EXIT_USAGE,
    DomainCommand,
    add_common_arguments,
    as_json,
    as_table,
    checked_alias,
    exit_codes,
    row_limit,
)
from tenantfair.management.scopes import suggestion, typed_tenant, unknown_tenant_warning
from tenantfair.management.values import integer
from tenantfair.models import Partition
from tenantfair.policy import DefaultPolicy, Override


class Command(DomainCommand):
    help = (
        "Show or change caps. Each change is compare-and-set with --expected-version. Exit codes: 0, 1 for a"
        " stale version or an unknown tenant to reset, 2 for wrong usage, 78 for settings or a"
        " schema that do not fit."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")

        listing = actions.add_parser("list", help="the default cap and all overrides")
        listing.add_argument(
            "--limit", type=row_limit, default=1000, metavar="N", help="at most this many (default: 1000)"
        )
        add_common_arguments(listing)

        change = actions.add_parser(
            "set", help="give one scope its own cap", usage="%(prog)s (SCOPE | --tenantless) CAP [options]"
        )
        change.add_argument(
            "values", nargs="+", metavar="SCOPE CAP", help="the tenant, and its cap in 1..2147483647"
        )
        _add_write_arguments(change, scoped=True)

        reset = actions.add_parser(
            "reset",
            help="let one scope inherit the default cap",
            usage="%(prog)s (SCOPE | --tenantless) [options]",
        )
        reset.add_argument("values", nargs="*", metavar="SCOPE", help="the tenant")
        _add_write_arguments(reset, scoped=True)

        default = actions.add_parser(
            "default", help="show or set the default cap", usage="%(prog)s [CAP] [options]"
        )
        default.add_argument("cap", nargs="?", type=integer(), metavar="CAP", help="a cap in 1..2147483647")
        _add_write_arguments(default)

        budget = actions.add_parser(
            "budget", help="show or set the scan budget", usage="%(prog)s [BUDGET] [options]"
        )
        budget.add_argument(
            "budget", nargs="?", type=integer(), metavar="BUDGET", help="inspections per claim, 32..4096"
        )
        _add_write_arguments(budget)

        for action in actions.choices.values():
            _add_django_arguments(action)

    def handle(self, *args: Any, **options: Any) -> None:
        with exit_codes():
            alias = checked_alias(options["database"])
            header, rows, document = getattr(self, f"_{options['action']}")(alias, options)
        if options["format"] == "json":
            self.stdout.write(as_json(document))
        else:
            self.stdout.write(as_table(header, rows))

    def _list(self, alias: str, options: dict[str, Any]) -> Answer:
        default = policy.get_default(using=alias)
        overrides = (
            Partition.objects.using(alias)
            .filter(max_active__isnull=False)
            .order_by("scope_key")[: options["limit"]]
        )
        entries = [
            Override(scope_key=row.scope_key, cap=row.max_active, version=row.partition_version)
            for row in overrides
        ]
        rows: list[list[object]] = [["(default)", default.cap, default.version]]
        rows += (_override_row(entry) for entry in entries)
        document = {"default": _default_document(default), "overrides": [asdict(entry) for entry in entries]}
        return OVERRIDE_HEADER, rows, document

    def _set(self, alias: str, options: dict[str, Any]) -> Answer:
        tenant_id, cap = _tenant_and_cap(options)
        with transaction.atomic(using=alias):
            _initialize(alias)
            # Asked first: once it has an override, a tenant whose runs were all deleted looks new.
            warning = unknown_tenant_warning(tenant_id, alias)
            entry = policy.put_override(
                tenant_id, cap, expected_version=options["expected_version"], using=alias
            )
        self.warn(warning)
        return OVERRIDE_HEADER, [_override_row(entry)], asdict(entry)

    def _reset(self, alias: str, options: dict[str, Any]) -> Answer:
        tenant_id = _tenant(options["values"], options)
        if not Partition.objects.using(alias).filter(scope_key=tenant_id or "").exists():
            if tenant_id is None:
                raise CommandError("the tenantless scope has no override")
            raise CommandError(f"there is no tenant {quoted(tenant_id)}.{suggestion(tenant_id, alias)}")
        with transaction.atomic(using=alias):
            _initialize(alias)
            entry = policy.reset_override(
                tenant_id, expected_version=options["expected_version"], using=alias
            )
        return OVERRIDE_HEADER, [_override_row(entry)], asdict(entry)

    def _default(self, alias: str, options: dict[str, Any]) -> Answer:
        if options["cap"] is None:
            return _default_answer(policy.get_default(using=alias))
        return _default_answer(
            policy.put_default(options["cap"], expected_version=options["expected_version"], using=alias)
        )

    def _budget(self, alias: str, options: dict[str, Any]) -> Answer:
        if options["budget"] is None:
            return _default_answer(policy.get_default(using=alias))
        expected = options["expected_version"]
        with transaction.atomic(using=alias):
            if expected is None:  # Initialising changes the version that would be compared.
                _initialize(alias)
            return _default_answer(
                policy.put_scan_budget(options["budget"], expected_version=expected, using=alias)
            )


Answer = tuple[tuple[str, ...], list[list[object]], dict[str, Any]]

OVERRIDE_HEADER = ("SCOPE", "CAP", "VERSION")
DEFAULT_HEADER = ("MODE", "CAP", "CONFIGURED", "SCAN BUDGET", "VERSION")


def _add_write_arguments(parser: ArgumentParser, *, scoped: bool = False) -> None:
    if scoped:
        # Without an option of this name, argparse would take --tenant as short for --tenantless.
        parser.add_argument("--scope", "--tenant", metavar="TENANT", help="another way to give SCOPE")
        parser.add_argument("--tenantless", action="store_true", help="the tenantless scope")
    parser.add_argument(
        "--expected-version", type=integer(), metavar="N", help="change only if this is the stored version"
    )
    add_common_arguments(parser)


def _add_django_arguments(parser: ArgumentParser) -> None:
    """Accept Django's own options after the action too, where they stand in other commands."""
    hidden: dict[str, Any] = {"default": SUPPRESS, "help": SUPPRESS}
    parser.add_argument("-v", "--verbosity", type=integer(0, 3), **hidden)
    for name in ("--settings", "--pythonpath"):
        parser.add_argument(name, **hidden)
    for name in ("--traceback", "--no-color", "--force-color"):
        parser.add_argument(name, action="store_true", **hidden)


def _initialize(alias: str) -> None:
    """Store the default cap of the settings if no worker has done so yet. The mode is left to the worker."""
    settings, stored = get_settings(), policy.get_default(using=alias)
    if stored.cap is None and settings.engine == "tenant_fair" and settings.default_max_active_runs:
        with suppress(StaleVersion):  # A worker started meanwhile.
            policy.put_default(settings.default_max_active_runs, expected_version=stored.version, using=alias)


def _tenant(names: list[str], options: dict[str, Any]) -> str | None:
    """Return the tenant id that the command line names, None for the tenantless scope."""
    if options["scope"] is not None:
        names = [*names, options["scope"]]
    if len(names) != (0 if options["tenantless"] else 1):
        raise CommandError("name one SCOPE, or say --tenantless", returncode=EXIT_USAGE)
    return typed_tenant(names[0]) if names else None


def _tenant_and_cap(options: dict[str, Any]) -> tuple[str | None, int]:
    values = options["values"]
    if len(values) < (1 if options["tenantless"] or options["scope"] is not None else 2):
        raise CommandError(
            "the cap or the scope is missing: write `set SCOPE CAP` or `set --tenantless CAP`",
            returncode=EXIT_USAGE,
        )
    try:
        return _tenant(values[:-1], options), integer()(values[-1])
    except ArgumentTypeError as error:
        raise CommandError(f"the cap {error}", returncode=EXIT_USAGE) from error


def _override_row(entry: Override) -> list[object]:
    return [scope_label(entry.scope_key), entry.cap, entry.version]


def _default_document(default: DefaultPolicy) -> dict[str, Any]:
    return {
        "mode": default.mode,
        "cap": default.cap,
        "configured": default.configured,
        "scan_budget": default.scan_budget,
        "version": default.version,
    }


def _default_answer(default: DefaultPolicy) -> Answer:
    document = _default_document(default)
    return DEFAULT_HEADER, [list(document.values())], document
