"""`manage.py tenantfair_leases`: list expired leases, reap them, and set the reaper's gates."""

from __future__ import annotations

from argparse import BooleanOptionalAction
from collections.abc import Mapping
from datetime import timedelta
from typing import Any, Final

from django.core.management.base import CommandError, CommandParser
from django.db.models import QuerySet

from tenantfair import leases, policy
from tenantfair.conf.values import MAX_CAP
from tenantfair.core.display import scope_label
from tenantfair.core.values import run_id
from tenantfair.leases.expired import DEFAULT_LIMIT
from tenantfair.leases.reaping import refusal
from tenantfair.management.base import (
    EXIT_USAGE,
    Answer,
    DomainCommand,
    acting,
    add_common_arguments,
    checked_alias,
    exit_codes,
    typed_tenant,
    unknown_tenant_warning,
)
from tenantfair.management.output import as_table
from tenantfair.management.values import integer
from tenantfair.models import Run
from tenantfair.policy import placement

_REMEDIES: Final = {
    "actor_required": "name the person who decides with --actor",
    "domain_paused": "resume all tenants first",
    "reaper_disabled": "allow it with `tenantfair_leases gates --enabled --no-dry-run-only`",
    "dry_run_only": "allow it with `tenantfair_leases gates --no-dry-run-only`",
}
_SELECTION: Final = ("limit", "tenant", "tenantless", "run")
_GATES: Final = ("enabled", "dry_run_only")


class Command(DomainCommand):
    help = (
        "List expired leases with what a reap would do, or reap them: retry or poison their runs. `gates`"
        " shows and sets the two switches that allow a reap. Exit codes: 0, 1 for a refused reap or an error,"
        " 2 for wrong usage, 78 for settings or a schema that do not fit."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "action", nargs="?", choices=("list", "reap", "gates"), default="list", help="default: list"
        )
        parser.add_argument(
            "--limit",
            type=integer(1, MAX_CAP),
            metavar="N",
            help=f"at most this many leases (default: {DEFAULT_LIMIT})",
        )
        which = parser.add_mutually_exclusive_group()
        which.add_argument("--tenant", help="only the leases of this tenant")
        which.add_argument(
            "--tenantless", action="store_true", default=None, help="only the leases of runs without a tenant"
        )
        parser.add_argument("--run", action="append", metavar="ID", help="only this run; can be repeated")
        parser.add_argument("--actor", metavar="NAME", help="who the history names; a reap needs it")
        parser.add_argument("--enabled", action=BooleanOptionalAction, help="gates: allow reaping")
        parser.add_argument(
            "--dry-run-only", action=BooleanOptionalAction, help="gates: refuse reaps even when enabled"
        )
        add_common_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        action = options["action"]
        for name in _SELECTION if action == "gates" else _GATES:
            if options[name] is not None:
                flag = name.replace("_", "-")
                raise CommandError(f"--{flag} is not an option of {action}", returncode=EXIT_USAGE)
        work = {"list": self._list, "reap": self._reap, "gates": self._gates}[action]

        def answer(alias: str) -> Answer:
            return work(options, checked_alias(alias))

        if options["tenant"] is None and not options["tenantless"]:
            self.on_each(options, answer)
            return
        with exit_codes():
            tenant_id = None if options["tenant"] is None else typed_tenant(options["tenant"])
        self.on_tenant(options, tenant_id, answer, placement.locate_leases)

    def _selection(self, options: Mapping[str, Any], alias: str) -> dict[str, Any]:
        among: QuerySet[Run] = Run.objects.all()
        if options["tenant"] is not None:
            tenant_id = typed_tenant(options["tenant"])
            self.warn(unknown_tenant_warning(tenant_id, alias))
            among = among.filter(scope_key=tenant_id)
        elif options["tenantless"]:
            among = among.filter(scope_key="")
        if (given := options["run"]) is not None:
            among = among.filter(run_id__in=list(map(run_id, given if isinstance(given, list) else [given])))
        limit = DEFAULT_LIMIT if options["limit"] is None else options["limit"]
        return {"limit": limit, "among": among, "using": alias}

    def _list(self, options: Mapping[str, Any], alias: str) -> Answer:
        selection = self._selection(options, alias)
        expired = leases.stale(**selection)
        rows = [
            (
                lease.run_id,
                scope_label(lease.tenant_id or ""),
                lease.task_path,
                lease.owner,
                f"{lease.attempts}/{lease.max_attempts}",
                timedelta(seconds=int(lease.overdue.total_seconds())),
                lease.would_action,
            )
            for lease in expired
        ]
        header = ("RUN", "TENANT", "TASK", "OWNER", "ATTEMPTS", "OVERDUE", "WOULD")
        if len(expired) == selection["limit"] and options["format"] != "json":
            self.warn("There may be more; raise --limit to see them.")
        return Answer(as_table(header, rows) if rows else "no lease has expired", expired)

    def _reap(self, options: Mapping[str, Any], alias: str) -> Answer:
        reap = leases.reap(options["actor"], **self._selection(options, alias))
        facts = {name: getattr(reap, name) for name in ("refused", "reason", "retried", "dead_lettered")}
        document = {**facts, "actions": reap.actions}
        if reap.reason is not None:
            message = f"refused ({reap.reason}): {_REMEDIES[reap.reason]}"
            return Answer("", document, CommandError(message))
        rows = [
            (
                reaped.run_id,
                scope_label(reaped.tenant_id or ""),
                reaped.attempts,
                reaped.action,
                reaped.backoff,
            )
            for reaped in reap.actions
        ]
        table = [as_table(("RUN", "TENANT", "ATTEMPTS", "ACTION", "BACK-OFF"), rows)] if rows else []
        summary = f"{reap.retried} to be retried, {reap.dead_lettered} poisoned"
        return Answer("\n".join([*table, summary]), document)

    def _gates(self, options: Mapping[str, Any], alias: str) -> Answer:
        if gates := {name: options[name] for name in _GATES if options[name] is not None}:
            with acting(options):
                stored = policy.put_reaper(**gates, using=alias)
        else:
            stored = policy.get_default(using=alias)
        facts = {
            "lease_recovery": stored.lease_recovery,
            "enabled": stored.reaper_enabled,
            "dry_run_only": stored.reaper_dry_run_only,
            "refusal": refusal(stored),
        }
        lines = [
            f"lease recovery: {stored.lease_recovery}",
            f"enabled: {'yes' if stored.reaper_enabled else 'no'}",
            f"dry run only: {'yes' if stored.reaper_dry_run_only else 'no'}",
            f"a reap is refused ({facts['refusal']})" if facts["refusal"] else "a reap is allowed",
        ]
        return Answer("\n".join(lines), facts)
