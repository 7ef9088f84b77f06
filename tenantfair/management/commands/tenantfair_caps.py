"""`manage.py tenantfair_caps`: show and change caps, scheduling options, pauses and the scan budget."""

from __future__ import annotations

from argparse import SUPPRESS, ArgumentParser, ArgumentTypeError
from dataclasses import asdict
from functools import partial
from typing import Any, Final

from django.core.management.base import CommandError, CommandParser

from tenantfair import policy
from tenantfair.core.display import quoted, scope_label
from tenantfair.core.task_paths import stored_paths
from tenantfair.core.values import queue_problem
from tenantfair.management.base import (
    EXIT_USAGE,
    Answer,
    DomainCommand,
    acting,
    add_actor_argument,
    add_common_arguments,
    add_limit_argument,
    aliases_of,
    checked_alias,
    exit_codes,
    parse_option,
    suggestion,
    typed_tenant,
    unknown_tenant_warning,
)
from tenantfair.management.output import (
    OPTION_HEADER,
    as_table,
    domain_lines,
    option_cells,
    table_of_used,
)
from tenantfair.management.values import age, integer
from tenantfair.models import Partition
from tenantfair.policy import DefaultPolicy, Override, TenantOptions, queue_overrides
from tenantfair.policy.options import CONFIGURABLE, CONFIGURED, UNLIMITED, UNLIMITED_TEXT, options_of
from tenantfair.policy.similar import is_known

_FLAGS: Final = {option.name: option.flag for option in CONFIGURABLE}
_QUEUE_FLAGS: Final = {name: name for name in ("cap", "rate", "burst")}
# By the kind of an option.
_METAVARS: Final = {
    "integer": "N",
    "quota": "N",
    "rate": "RATE",
    "tenant": "TENANT",
    "queues": "QUEUE=N",
    "queue_rates": "QUEUE=RATE[:BURST]",
}
OVERRIDE_HEADER: Final = ("TENANT", "CAP", "VERSION")
DEFAULT_HEADER: Final = ("MODE", "CAP", "CONFIGURED", "SCAN BUDGET", "VERSION")


class Command(DomainCommand):
    help = (
        "Show or change caps, weights, rates, groups, backlog quotas and pauses. Each change is"
        " compare-and-set with --expected-version. Exit codes: 0, 1 for a stale version or an unknown"
        " tenant to reset or resume, 2 for wrong usage, 78 for settings or a schema that do not fit."
    )

    def add_arguments(self, parser: CommandParser) -> None:
        _add_actions(parser)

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
        defaults = _queue_defaults(alias)
        rows += (_options_row(entry, defaults) for entry in entries)
        table = table_of_used((*OVERRIDE_HEADER, *OPTION_HEADER), rows, always=len(OVERRIDE_HEADER))
        document = {
            "default": _default_document(default),
            "overrides": [
                asdict(Override(scope_key=row.scope_key, cap=row.max_active, version=row.partition_version))
                for row in partitions.filter(max_active__isnull=False)[:limit]
            ],
            "domain": _domain_document(default),
            "options": entries,
        }
        return Answer("\n".join([table, *domain_lines(default)]), document)

    def _set(self, alias: str, options: dict[str, Any]) -> Answer:
        tenant_id, cap = _tenant_and_cap(options)
        # Checked before the write: with an override, a tenant whose runs were all deleted looks new.
        warning = unknown_tenant_warning(tenant_id, alias)
        entry = policy.put_override(tenant_id, cap, **_write_arguments(alias, options))
        self.warn(warning)
        return _override_answer(entry)

    def _reset(self, alias: str, options: dict[str, Any]) -> Answer:
        tenant_id = _tenant(options["values"], options)
        _require_partition(tenant_id, alias, tenantless="has no override")
        return _override_answer(policy.reset_override(tenant_id, **_write_arguments(alias, options)))

    def _default(self, alias: str, options: dict[str, Any]) -> Answer:
        if options["cap"] is None:
            return _default_answer(policy.get_default(using=alias))
        return _default_answer(policy.put_default(options["cap"], **_write_arguments(alias, options)))

    def _budget(self, alias: str, options: dict[str, Any]) -> Answer:
        if options["budget"] is None:
            return _default_answer(policy.get_default(using=alias))
        return _default_answer(policy.put_scan_budget(options["budget"], **_write_arguments(alias, options)))

    def _configure(self, alias: str, options: dict[str, Any]) -> Answer:
        tenant_id, changes = _tenant(options["values"], options), _changes(options, _FLAGS)
        warnings = [
            unknown_tenant_warning(tenant_id, alias),
            _new_parent_warning(changes.get("parent"), alias),
        ]
        expected = options["expected_version"]
        if named := list(filter(changes.get, queue_overrides.NAMES)):
            # The queues that are not named keep their overrides, so nobody may change those meanwhile.
            stored = Partition.objects.using(alias).filter(scope_key=tenant_id or "").first()
            for name in named:
                changes[name] = (getattr(options_of(stored), name) if stored else {}) | dict(changes[name])
            if expected is None:
                expected = stored.partition_version if stored else 0
        # Not `alias`: only without `using` is a parent on another database refused.
        entry = policy.configure(tenant_id, expected_version=expected, using=options["database"], **changes)
        for warning in warnings:
            self.warn(warning)
        return _options_answer(entry, alias)

    def _limit(self, alias: str, options: dict[str, Any]) -> Answer:
        queue = options["queue"]
        changes = _changes(options, _QUEUE_FLAGS)
        default = policy.limit_queue(queue, **_write_arguments(alias, options), **changes)
        if problem := queue_problem(queue):
            self.warn(f"Warning: {problem}")
        lines = [f"version {default.version}", *domain_lines(default)]
        return Answer("\n".join(lines), _domain_document(default))

    def _pause(self, alias: str, options: dict[str, Any]) -> Answer:
        if _names_no_scope(options):
            return self._pause_in_policy(alias, options, paused=True)
        tenant_id = _tenant(options["values"], options)
        warning = unknown_tenant_warning(tenant_id, alias)
        (queue,) = options["queues"] or [None]
        arguments = _write_arguments(alias, options)
        entry = policy.pause(tenant_id, queue=queue, until=options["duration"], **arguments)
        self.warn(warning)
        self.warn(_unknown_queue_warning(queue))
        return _options_answer(entry, alias)

    def _resume(self, alias: str, options: dict[str, Any]) -> Answer:
        if _names_no_scope(options):
            return self._pause_in_policy(alias, options, paused=False)
        tenant_id = _tenant(options["values"], options)
        _require_partition(tenant_id, alias, tenantless="is not paused")
        (queue,) = options["queues"] or [None]
        entry = policy.resume(tenant_id, queue=queue, **_write_arguments(alias, options))
        self.warn(_unknown_queue_warning(queue))
        inspection = policy.inspect_many([entry.scope_key], count_limit=1, using=alias)[entry.scope_key]
        if queue is not None and entry.paused:
            self.warn("Warning: the whole tenant is paused too. To end that, resume it without --queue.")
        elif entry.queue_pauses:
            queues = ", ".join(map(quoted, entry.queue_pauses))
            self.warn(
                f"Warning: the tenant is still paused in {queues}. To end that, resume it with --queue."
            )
        elif inspection.held_by == "paused":
            self.warn("Warning: a pause of its parent, its queue or all work still holds this tenant back.")
        return _options_answer(entry, alias)

    def _pause_in_policy(self, alias: str, options: dict[str, Any], *, paused: bool) -> Answer:
        """Pause or resume the queue or the task that the command line names, or else the domain."""
        (queue,) = options["queues"] or [None]
        if options["tasks"]:
            write: Any = partial(policy.pause_task if paused else policy.resume_task, *options["tasks"])
        elif queue is None:
            write = policy.pause_domain if paused else policy.resume_domain
        elif paused:
            write = partial(policy.pause_queue, queue, until=options["duration"])
        else:
            write = partial(policy.resume_queue, queue)
        default = write(**_write_arguments(alias, options))
        self.warn(_unknown_queue_warning(queue))
        if paused and options["tasks"]:
            self.warn(_unknown_task_warning(*options["tasks"]))
        lines = [f"version {default.version}", *domain_lines(default)]
        if not (default.paused or default.paused_queues or default.paused_tasks):
            lines.append("neither all work nor a queue is paused")
        return Answer("\n".join(lines), _domain_document(default))


def _write_arguments(alias: str, options: dict[str, Any]) -> dict[str, Any]:
    return {"expected_version": options["expected_version"], "using": alias}


def _tenant(names: list[str], options: dict[str, Any]) -> str | None:
    """Return the tenant id that the command line names, None for the tenantless scope."""
    if options["tenant"] is not None:
        names = [*names, options["tenant"]]
    if len(names) != (0 if options["tenantless"] else 1):
        raise CommandError("name one TENANT, or say --tenantless", returncode=EXIT_USAGE)
    return typed_tenant(names[0]) if names else None


def _tenant_and_cap(options: dict[str, Any]) -> tuple[str | None, int]:
    values = options["values"]
    if len(values) < (1 if options["tenantless"] or options["tenant"] is not None else 2):
        raise CommandError(
            "the cap or the tenant is missing: write `set TENANT CAP` or `set --tenantless CAP`",
            returncode=EXIT_USAGE,
        )
    return _tenant(values[:-1], options), parse_option(values[-1], integer(), "the cap ")


def _changes(options: dict[str, Any], known: dict[str, str]) -> dict[str, Any]:
    """Return the arguments for `policy.configure` or `policy.limit_queue` that the command line gives."""
    given = {name: options[name] for name in known if options[name] is not None}
    resets = {name: None for name, flag in known.items() if flag in (options["reset"] or ())}
    if both := sorted(known[name] for name in given.keys() & resets):
        raise CommandError(f"--{both[0]} and --reset {both[0]} contradict each other", returncode=EXIT_USAGE)
    if not given and not resets:
        flags = ", ".join(f"--{flag}" for flag in known.values())
        raise CommandError(f"give {flags} or --reset", returncode=EXIT_USAGE)
    for option in CONFIGURABLE:
        if option.kind == "tenant" and option.name in given:
            given[option.name] = typed_tenant(given[option.name])
    return given | resets


def _is_about_domain(options: dict[str, Any]) -> bool:
    if options["action"] in {"pause", "resume"}:
        return _names_no_scope(options)
    return options["action"] in {"list", "default", "budget", "limit"}


def _names_no_scope(options: dict[str, Any]) -> bool:
    """Return whether a pause is for all tenants. Raise `CommandError` unless it names one thing."""
    scopes = len(options["values"]) + (options["tenant"] is not None) + options["tenantless"]
    if max(scopes, len(options["queues"] or ())) + len(options["tasks"] or ()) + options["domain"] != 1:
        raise CommandError(
            "name one TENANT, --tenantless, one --queue NAME, one --task PATH, or --domain;"
            " only a tenant and a queue go together",
            returncode=EXIT_USAGE,
        )
    if not (scopes or options["queues"]) and options.get("duration") is not None:
        raise CommandError(
            "--for works only for a tenant or a queue; other pauses last until `resume`",
            returncode=EXIT_USAGE,
        )
    return not scopes


def _unknown_queue_warning(queue: str | None) -> str | None:
    problem = None if queue is None else queue_problem(queue)
    return problem and f"Warning: {problem}"


def _unknown_task_warning(path: str) -> str | None:
    """Return a warning if the path leads to no task. It is paused anyway: workers may have other code."""
    if stored_paths(path):
        return None
    return f"Warning: this code has no task {quoted(path)}. Give the whole path, as its runs have it."


def _new_parent_warning(parent: str | None, alias: str) -> str | None:
    """Return a warning with a suggestion if this parent has neither members nor runs."""
    if parent is None or is_known(parent, using=alias):
        return None
    return f"Warning: the parent {quoted(parent)} starts a new group.{suggestion(parent, alias)}"


def _require_partition(tenant_id: str | None, alias: str, *, tenantless: str) -> None:
    if Partition.objects.using(alias).filter(scope_key=tenant_id or "").exists():
        return
    if tenant_id is None:
        raise CommandError(f"--tenantless {tenantless}")
    raise CommandError(f"there is no tenant {quoted(tenant_id)}.{suggestion(tenant_id, alias)}")


def _override_row(entry: Override | TenantOptions) -> list[object]:
    return [scope_label(entry.scope_key), entry.cap, entry.version]


def _override_answer(entry: Override) -> Answer:
    return Answer(as_table(OVERRIDE_HEADER, [_override_row(entry)]), asdict(entry))


def _queue_defaults(alias: str) -> dict[str, dict[str, Any]]:
    return {name: queue_overrides.defaults(name, alias) for name in queue_overrides.NAMES}


def _options_row(entry: TenantOptions, defaults: dict[str, dict[str, Any]]) -> list[object]:
    inactive = {name: queue_overrides.inactive(getattr(entry, name), each) for name, each in defaults.items()}
    return [*_override_row(entry), *option_cells(entry, inactive)]


def _options_answer(entry: TenantOptions, alias: str) -> Answer:
    header, row = (*OVERRIDE_HEADER, *OPTION_HEADER), _options_row(entry, _queue_defaults(alias))
    return Answer(table_of_used(header, [row], always=header.index("PAUSED") + 1), asdict(entry))


def _domain_document(default: DefaultPolicy) -> dict[str, Any]:
    names = (
        "share",
        "rate",
        "burst",
        *queue_overrides.NAMES,
        "paused",
        "paused_queues",
        "paused_tasks",
        "version",
        "queue_limits",
        "queue_pause_ends",
    )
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


def _add_actions(parser: CommandParser) -> None:
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")

    listing = actions.add_parser("list", help="the defaults, and every tenant with a cap or another option")
    add_limit_argument(listing, 1000, "at most this many")
    add_common_arguments(listing)

    change = actions.add_parser(
        "set", help="give one tenant its own cap", usage="%(prog)s (TENANT | --tenantless) CAP [options]"
    )
    change.add_argument(
        "values", nargs="+", metavar="TENANT CAP", help="the tenant, and its cap in 1..2147483647"
    )
    _add_write_arguments(change, scoped=True)

    reset = actions.add_parser(
        "reset",
        help="let one tenant inherit the default cap",
        usage="%(prog)s (TENANT | --tenantless) [options]",
    )
    reset.add_argument("values", nargs="*", metavar="TENANT", help="the tenant")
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

    _add_option_arguments(
        actions.add_parser(
            "configure",
            help="set one tenant's weight, rate, burst, parent, backlog quota or caps in queues",
            usage="%(prog)s (TENANT | --tenantless) [options]",
        )
    )
    limit = actions.add_parser("limit", help="set the cap or the rate that all tenants share in one queue")
    limit.add_argument("queue", metavar="QUEUE", help="the queue")
    limit.add_argument("--cap", type=integer(), metavar="N", help="runs in progress at a time")
    limit.add_argument("--rate", metavar="RATE", help="such as 500/m; also /s, /h and /d")
    limit.add_argument("--burst", type=integer(), metavar="N", help="starts at once under the rate")
    limit.add_argument(
        "--reset", action="append", choices=list(_QUEUE_FLAGS), help="remove it; may be given more than once"
    )
    _add_write_arguments(limit)

    for name, purpose in (("pause", "start no more runs of"), ("resume", "end the pause of")):
        _add_pause_arguments(
            actions.add_parser(
                name,
                help=f"{purpose} one tenant, one queue, one task or all work",
                usage="%(prog)s (TENANT | --tenantless) [--queue NAME] [options]\n"
                "       %(prog)s (--queue NAME | --task PATH | --domain) [options]",
            )
        )
    actions.choices["pause"].add_argument(
        "--for",
        dest="duration",
        type=age,
        metavar="DURATION",
        help="resume the tenant or the queue after this time, such as 2h",
    )

    for action in actions.choices.values():
        _add_django_arguments(action)


def _add_option_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("values", nargs="*", metavar="TENANT", help="the tenant")
    readers: dict[str, Any] = {
        "integer": integer(),
        "quota": _quota,
        "queues": _queue_cap,
        "queue_rates": _queue_rate,
    }
    for option in CONFIGURABLE:
        parser.add_argument(
            f"--{option.flag}",
            action="append" if option.name in queue_overrides.NAMES else "store",
            type=readers.get(option.kind, str),
            metavar=_METAVARS[option.kind],
            help=option.flag_help,
        )
    parser.add_argument(
        "--reset",
        action="append",
        type=lambda name: _FLAGS.get(name, name),
        choices=list(_FLAGS.values()),
        help="reset this option; may be given more than once",
    )
    _add_write_arguments(parser, scoped=True)


def _quota(text: str) -> int:
    return UNLIMITED if text == UNLIMITED_TEXT else integer()(text)


def _queue_cap(text: str) -> tuple[str, int | None]:
    queue, _, cap = text.rpartition("=")
    if not queue:
        raise ArgumentTypeError(f"write QUEUE=N, such as exports=3, not {quoted(text)}")
    return queue, integer()(cap) if cap else None


def _queue_rate(text: str) -> tuple[str, dict[str, Any]]:
    queue, _, value = text.rpartition("=")
    if not queue:
        raise ArgumentTypeError(f"write QUEUE=RATE, such as sync=600/m or sync=600/m:5, not {quoted(text)}")
    rate, _, burst = value.partition(":")
    return queue, {"rate": rate or None, "burst": integer()(burst) if burst else None}


def _add_pause_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("values", nargs="*", metavar="TENANT", help="the tenant")
    # Collected, because argparse would silently drop all but the last.
    parser.add_argument(
        "--queue",
        action="append",
        dest="queues",
        metavar="NAME",
        help="one queue, for the tenant or else for all",
    )
    parser.add_argument(
        "--task", action="append", dest="tasks", metavar="PATH", help="one task, for all tenants"
    )
    parser.add_argument("--domain", action="store_true", help="all tenants and queues")
    _add_write_arguments(parser, scoped=True)


def _add_write_arguments(parser: ArgumentParser, *, scoped: bool = False) -> None:
    if scoped:
        # Without an option of this name, argparse would take --tenant as short for --tenantless.
        parser.add_argument("--tenant", metavar="TENANT", help="another way to give TENANT")
        parser.add_argument("--scope", help=SUPPRESS)  # `execute()` refuses it
        parser.add_argument("--tenantless", action="store_true", help="the runs without a tenant")
    parser.add_argument(
        "--expected-version", type=integer(), metavar="N", help="change only if this is the stored version"
    )
    add_actor_argument(parser)
    add_common_arguments(parser)


def _add_django_arguments(parser: ArgumentParser) -> None:
    """Accept Django's own options after the action too, as the other commands do."""
    hidden: dict[str, Any] = {"default": SUPPRESS, "help": SUPPRESS}
    parser.add_argument("-v", "--verbosity", type=integer(0, 3), **hidden)
    for name in ("--settings", "--pythonpath"):
        parser.add_argument(name, **hidden)
    for name in ("--traceback", "--no-color", "--force-color"):
        parser.add_argument(name, action="store_true", **hidden)
