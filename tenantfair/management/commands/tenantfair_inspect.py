"""`manage.py tenantfair_inspect`: caps and counts, of every active tenant or of one."""

from __future__ import annotations

from argparse import SUPPRESS
from dataclasses import asdict
from datetime import timedelta
from functools import partial
from typing import Any

from django.core.management.base import CommandParser

from tenantfair import policy
from tenantfair.conf import get_settings
from tenantfair.core.display import scope_label
from tenantfair.db import Database
from tenantfair.management.base import (
    Answer,
    DomainCommand,
    add_common_arguments,
    add_limit_argument,
    checked_alias,
    exit_codes,
    typed_tenant,
    unknown_tenant_warning,
)
from tenantfair.management.output import OPTION_HEADER, domain_lines, option_cells, table_of_used
from tenantfair.policy import DefaultPolicy, Inspection
from tenantfair.policy.boot import read_as_synchronized
from tenantfair.policy.inspection import COUNT_LIMIT
from tenantfair.tenants import TENANTLESS_SCOPE

HEADER = ("TENANT", "CAP", "SOURCE", "DUE", "RUNNING", "UNFINISHED", "OLDEST WAIT")


class Command(DomainCommand):
    help = (
        "Show each tenant's limits and its runs: the tenants with unfinished runs or any option, in the order"
        " of their turns, or one tenant. Exit codes: 0, 1, 2 for wrong usage, 78 for settings or a schema"
        " that do not fit."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        add_common_arguments(parser)
        which = parser.add_mutually_exclusive_group()
        which.add_argument("--tenant", metavar="TENANT", help="only this tenant, known or not")
        which.add_argument("--scope", help=SUPPRESS)  # `execute()` refuses it
        which.add_argument("--tenantless", action="store_true", help="only the runs without a tenant")
        add_limit_argument(parser, 100, "at most this many tenants")
        parser.add_argument("--exact", action="store_true", help="count every due run, however many")

    def handle(self, *args: Any, **options: Any) -> None:
        if not options["tenantless"] and options["tenant"] is None:
            self.on_each(options, partial(self._inspect, options, None))
            return
        with exit_codes():
            scope_key = TENANTLESS_SCOPE if options["tenantless"] else typed_tenant(options["tenant"])
        self.on_tenant(options, scope_key, partial(self._inspect, options, scope_key))

    def _inspect(self, options: dict[str, Any], only: str | None, alias: str) -> Answer:
        self.warn(unknown_tenant_warning(only or None, checked_alias(alias)))
        scope_keys = policy.list_scopes(options["limit"], using=alias) if only is None else [only]
        default = policy.get_default(using=alias)
        count_limit = None if options["exact"] else COUNT_LIMIT
        read = partial(policy.inspect_many, scope_keys, count_limit=count_limit, using=alias)
        by_settings = read_as_synchronized(Database(alias), read) if default.mode == "legacy" else None
        by_scope = by_settings or read()
        inspections = [by_scope[scope_key] for scope_key in scope_keys]
        header = (*HEADER, "STOPPING", "OVER CAP", *OPTION_HEADER, "HELD BY", "UNTIL")
        table = table_of_used(header, [_cells(inspection) for inspection in inspections], always=len(HEADER))
        text = "\n".join([_summary(default), *domain_lines(default), table])
        scopes = [asdict(each) | {"oldest_due_wait": _seconds(each.oldest_due_wait)} for each in inspections]
        return Answer(text, {"policy": default, "scopes": scopes})


def _summary(default: DefaultPolicy) -> str:
    if not get_settings().has_tenants and get_settings().engine == "tenant_fair":
        return "runs start by priority, and then the oldest first"
    if default.mode == "legacy":
        if get_settings().engine == "tenant_fair":
            return "caps take effect when the first worker starts with these settings"
        return "FIFO: the oldest due run starts next, and caps do not hold"
    return (
        f"mode {default.mode}, default cap {default.cap}, version {default.version},"
        f" scan budget {default.scan_budget}"
    )


def _seconds(wait: timedelta | None) -> float | None:
    return None if wait is None else round(wait.total_seconds(), 3)


def _cells(inspection: Inspection) -> list[object]:
    wait, due = _seconds(inspection.oldest_due_wait), inspection.queued + inspection.admitted_ready
    return [
        scope_label(inspection.scope_key),
        inspection.cap,
        inspection.source,
        due if inspection.queued_is_exact else f"{due}+",
        inspection.admitted_claimed,
        inspection.unfinished,
        None if wait is None else f"{wait:.1f} s",
        inspection.stopping or None,
        inspection.debt or None,
        *option_cells(
            inspection,
            {"queue_caps": inspection.inactive_queue_caps, "queue_rates": inspection.inactive_queue_rates},
        ),
        inspection.held_by,
        None if inspection.held_until is None else inspection.held_until.isoformat(timespec="seconds"),
    ]
