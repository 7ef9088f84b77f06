"""`manage.py tenantfair_caps`: show and change caps, scheduling options, pauses and the scan budget."""

from __future__ import annotations

from argparse import ArgumentTypeError
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from typing import Any, Final

from django.core.management.base import CommandError, CommandParser
from django.db import transaction

from tenantfair import policy
from tenantfair.conf import get_settings
from tenantfair.core.display import quoted, scope_label
from tenantfair.core.values import queue_problem
from tenantfair.exceptions import StaleVersion
from tenantfair.management.base import (
    EXIT_USAGE,
    Answer,
    DomainCommand,
    acting,
    aliases_of,
    as_table,
    checked_alias,
    exit_codes,
)
from tenantfair.management.caps_arguments import OPTIONS, add_actions
from tenantfair.management.options import OPTION_HEADER, domain_lines, option_cells, table_of_used
from tenantfair.management.scopes import new_parent_warning, suggestion, typed_tenant, unknown_tenant_warning
from tenantfair.management.values import integer
from tenantfair.models import Partition
from tenantfair.policy import DefaultPolicy, Override, TenantOptions
from tenantfair.policy.options import CONFIGURED, options_of

OVERRIDE_HEADER: Final = ("SCOPE", "CAP", "VERSION")
DEFAULT_HEADER: Final = ("MODE", "CAP", "CONFIGURED", "SCAN BUDGET", "VERSION")


class Command(DomainCommand):
    help = (
        "Show or change caps, weights, rates, groups and pauses. Each change is compare-and-set with"
        " --expected-version. Exit codes: 0, 1 for a stale version or an unknown tenant to reset or resume,"
        " 2 for wrong usage, 78 for settings or a schema that do not fit."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        add_actions(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        with exit_codes(), acting(options):
            if _is_about_domain(options):
                self._on_domains(options)
            else:
                is_set = options["action"] == "set"
                tenant_id = _tenant_and_cap(options)[0] if is_set else _tenant(options["values"], options)
                self.on_tenant(options, tenant_id, partial(self._act, options))

    def _act(self, options: dict[str, Any], alias: str) -> Answer:
        answer: Answer = getattr(self, f"_{options['action']}")(checked_alias(alias), options)
        return answer

    def _on_domains(self, options: dict[str, Any]) -> None:
        """Act on each database. As in `tenantfair.policy`, the expected version is that of the first."""
        first = aliases_of(options["database"])[0]
        checked = {} if options.get("expected_version") is None else {first: self._act(options, first)}
        unchecked = options | {"expected_version": None}
        self.on_each(options, lambda alias: checked.get(alias) or self._act(unchecked, alias))

    def _list(self, alias: str, options: dict[str, Any]) -> Answer:
        default = policy.get_default(using=alias)
        partitions, limit = Partition.objects.using(alias).order_by("scope_key"), options["limit"]
        entries = [options_of(row) for row in partitions.filter(CONFIGURED)[:limit]]
        rows: list[list[object]] = [["(default)", default.cap, default.version, *[None] * len(OPTION_HEADER)]]
        rows += ([*_override_row(entry), *option_cells(entry)] for entry in entries)
        table = table_of_used((*OVERRIDE_HEADER, *OPTION_HEADER), rows, always=len(OVERRIDE_HEADER))
        document = {
            "default": _default_document(default),
            "overrides": [
                asdict(Override(scope_key=row.scope_key, cap=row.max_active, version=row.partition_version))
                for row in partitions.filter(max_active__isnull=False)[:limit]
            ],
            "domain": _domain_document(default),
            "options": [asdict(entry) for entry in entries],
        }
        return Answer("\n".join([table, *domain_lines(default)]), document)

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
        return _override_answer(entry)

    def _reset(self, alias: str, options: dict[str, Any]) -> Answer:
        tenant_id = _tenant(options["values"], options)
        _require_partition(tenant_id, alias, tenantless="has no override")
        with transaction.atomic(using=alias):
            _initialize(alias)
            entry = policy.reset_override(
                tenant_id, expected_version=options["expected_version"], using=alias
            )
        return _override_answer(entry)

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

    def _configure(self, alias: str, options: dict[str, Any]) -> Answer:
        tenant_id, changes = _tenant(options["values"], options), _changes(options)
        with transaction.atomic(using=alias):
            _initialize(alias)
            warnings = [
                unknown_tenant_warning(tenant_id, alias),
                new_parent_warning(changes.get("parent"), alias),
            ]
            # Not `alias`: only without `using` is a parent on another database refused.
            entry = policy.configure(
                tenant_id, expected_version=options["expected_version"], using=options["database"], **changes
            )
        for warning in warnings:
            self.warn(warning)
        return _options_answer(entry)

    def _pause(self, alias: str, options: dict[str, Any]) -> Answer:
        if _names_no_scope(options):
            return self._pause_in_policy(alias, options, paused=True)
        tenant_id = _tenant(options["values"], options)
        with transaction.atomic(using=alias):
            _initialize(alias)
            warning = unknown_tenant_warning(tenant_id, alias)
            entry = policy.pause(tenant_id, expected_version=options["expected_version"], using=alias)
        self.warn(warning)
        return _options_answer(entry)

    def _resume(self, alias: str, options: dict[str, Any]) -> Answer:
        if _names_no_scope(options):
            return self._pause_in_policy(alias, options, paused=False)
        tenant_id = _tenant(options["values"], options)
        _require_partition(tenant_id, alias, tenantless="is not paused")
        with transaction.atomic(using=alias):
            _initialize(alias)
            entry = policy.resume(tenant_id, expected_version=options["expected_version"], using=alias)
        if (
            policy.inspect_many([entry.scope_key], count_limit=1, using=alias)[entry.scope_key].held_by
            == "paused"
        ):
            self.warn("Warning: a pause of its parent, its queue or the domain still holds this scope back.")
        return _options_answer(entry)

    def _pause_in_policy(self, alias: str, options: dict[str, Any], *, paused: bool) -> Answer:
        """Pause or resume the queue that the command line names, or else the domain."""
        (queue,), expected = options["queues"] or [None], options["expected_version"]
        with transaction.atomic(using=alias):
            if expected is None:  # Initialising changes the version that would be compared.
                _initialize(alias)
            if queue is None:
                write: Any = policy.pause_domain if paused else policy.resume_domain
            else:
                write = partial(policy.pause_queue if paused else policy.resume_queue, queue)
            default = write(expected_version=expected, using=alias)
        if queue is not None and (problem := queue_problem(queue)):
            self.warn(f"Warning: {problem}")
        lines = [f"version {default.version}", *domain_lines(default)]
        if not default.paused and not default.paused_queues:
            lines.append("neither the domain nor a queue is paused")
        return Answer("\n".join(lines), _domain_document(default))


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


def _changes(options: dict[str, Any]) -> dict[str, Any]:
    """Return the arguments for `policy.configure` that the command line gives."""
    given = {name: options[name] for name in OPTIONS if options[name] is not None}
    resets = dict.fromkeys(options["reset"] or ())
    if both := sorted(given.keys() & resets):
        raise CommandError(f"--{both[0]} and --reset {both[0]} contradict each other", returncode=EXIT_USAGE)
    if not given and not resets:
        raise CommandError("give --weight, --rate, --burst, --parent or --reset", returncode=EXIT_USAGE)
    if "parent" in given:
        given["parent"] = typed_tenant(given["parent"])
    return given | resets


def _is_about_domain(options: dict[str, Any]) -> bool:
    if options["action"] in {"pause", "resume"}:
        return _names_no_scope(options)
    return options["action"] in {"list", "default", "budget"}


def _names_no_scope(options: dict[str, Any]) -> bool:
    """Return whether a pause is about a queue or the domain; `CommandError` unless it names one thing."""
    scopes = len(options["values"]) + (options["scope"] is not None) + options["tenantless"]
    if scopes + len(options["queues"] or ()) + options["domain"] != 1:
        raise CommandError(
            "name one SCOPE, --tenantless, one --queue NAME, or --domain", returncode=EXIT_USAGE
        )
    return not scopes


def _require_partition(tenant_id: str | None, alias: str, *, tenantless: str) -> None:
    if Partition.objects.using(alias).filter(scope_key=tenant_id or "").exists():
        return
    if tenant_id is None:
        raise CommandError(f"the tenantless scope {tenantless}")
    raise CommandError(f"there is no tenant {quoted(tenant_id)}.{suggestion(tenant_id, alias)}")


def _override_row(entry: Override | TenantOptions) -> list[object]:
    return [scope_label(entry.scope_key), entry.cap, entry.version]


def _override_answer(entry: Override) -> Answer:
    return Answer(as_table(OVERRIDE_HEADER, [_override_row(entry)]), asdict(entry))


def _options_answer(entry: TenantOptions) -> Answer:
    row = [*_override_row(entry), *option_cells(entry)]
    return Answer(as_table((*OVERRIDE_HEADER, *OPTION_HEADER), [row]), asdict(entry))


def _domain_document(default: DefaultPolicy) -> dict[str, Any]:
    names = ("share", "rate", "burst", "queue_caps", "paused", "paused_queues", "version")
    return {name: getattr(default, name) for name in names}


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
    return Answer(as_table(DEFAULT_HEADER, [list(document.values())]), document)
