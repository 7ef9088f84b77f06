"""The command line of `tenantfair_caps`."""

from __future__ import annotations

from argparse import SUPPRESS, ArgumentParser
from typing import Any, Final

from django.core.management.base import CommandParser

from tenantfair.management.base import (
    add_actor_argument,
    add_common_arguments,
    row_limit,
)
from tenantfair.management.values import integer

OPTIONS: Final = ("weight", "rate", "burst", "parent")


def add_actions(parser: CommandParser) -> None:
    """Add one subcommand for each action."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="ACTION")

    listing = actions.add_parser("list", help="the defaults, and every scope with a cap or another option")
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

    _add_option_arguments(
        actions.add_parser(
            "configure",
            help="set one scope's weight, rate, burst or parent",
            usage="%(prog)s (SCOPE | --tenantless) [options]",
        )
    )
    for name, purpose in (("pause", "start no more runs of"), ("resume", "end the pause of")):
        _add_pause_arguments(
            actions.add_parser(
                name,
                help=f"{purpose} one scope, one queue or the domain",
                usage="%(prog)s (SCOPE | --tenantless | --queue NAME | --domain) [options]",
            )
        )

    for action in actions.choices.values():
        _add_django_arguments(action)


def _add_option_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("values", nargs="*", metavar="SCOPE", help="the tenant")
    parser.add_argument("--weight", type=integer(), metavar="N", help="starts per turn, 1..256")
    parser.add_argument("--rate", metavar="RATE", help="such as 100/m; also /s, /h and /d")
    parser.add_argument("--burst", type=integer(), metavar="N", help="starts at once under a rate, 1..100000")
    parser.add_argument("--parent", metavar="TENANT", help="share this tenant's turn, cap, rate and pause")
    parser.add_argument(
        "--reset", action="append", choices=OPTIONS, help="reset this option; may be given more than once"
    )
    _add_write_arguments(parser, scoped=True)


def _add_pause_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("values", nargs="*", metavar="SCOPE", help="the tenant")
    # Collected, because argparse would silently drop all but the last.
    parser.add_argument(
        "--queue", action="append", dest="queues", metavar="NAME", help="one queue, for all tenants"
    )
    parser.add_argument("--domain", action="store_true", help="all tenants and queues")
    _add_write_arguments(parser, scoped=True)


def _add_write_arguments(parser: ArgumentParser, *, scoped: bool = False) -> None:
    if scoped:
        # Without an option of this name, argparse would take --tenant as short for --tenantless.
        parser.add_argument("--scope", "--tenant", metavar="TENANT", help="another way to give SCOPE")
        parser.add_argument("--tenantless", action="store_true", help="the tenantless scope")
    parser.add_argument(
        "--expected-version", type=integer(), metavar="N", help="change only if this is the stored version"
    )
    add_actor_argument(parser)
    add_common_arguments(parser)


def _add_django_arguments(parser: ArgumentParser) -> None:
    """Accept Django's own options after the action too, where they stand in other commands."""
    hidden: dict[str, Any] = {"default": SUPPRESS, "help": SUPPRESS}
    parser.add_argument("-v", "--verbosity", type=integer(0, 3), **hidden)
    for name in ("--settings", "--pythonpath"):
        parser.add_argument(name, **hidden)
    for name in ("--traceback", "--no-color", "--force-color"):
        parser.add_argument(name, action="store_true", **hidden)
