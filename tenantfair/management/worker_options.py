"""The flags of `tenantfair_worker`, and the options that a supervisor hands to its children."""

from __future__ import annotations

from argparse import ArgumentParser, ArgumentTypeError, BooleanOptionalAction
from pathlib import Path
from typing import Any, Final

from django.core.management.base import CommandParser

from tenantfair.management.values import DAY, HOUR, duration, integer, size

_LONGEST_WORKER_ID: Final = 63
# The options that a supervisor hands to its children as they are.
_CHILD_OPTIONS: Final = (
    "batch",
    "concurrency",
    "database",
    "drain_timeout",
    "interval",
    "max_rss",
    "max_tasks",
    "no_listen",
    "queue",
    "reload",
    "reserve",
    "verbosity",
)


def add_arguments(parser: CommandParser) -> None:
    """Add the worker's flags to `parser`."""
    parser.add_argument(
        "--concurrency",
        type=integer(1, 1000),
        metavar="N",
        help='tasks at once; TENANTFAIR["CONCURRENCY"] unless given',
    )
    parser.add_argument(
        "--processes",
        type=integer(1, 256),
        metavar="N",
        help="supervise N worker processes, each with --concurrency threads (default: work in this one)",
    )
    parser.add_argument(
        "--queue",
        action="append",
        type=_queue,
        metavar="NAME",
        help="serve only this queue; repeat it for several (default: all queues)",
    )
    parser.add_argument(
        "--reserve",
        type=integer(0, 999),
        default=0,
        metavar="N",
        help='keep N threads from tenants above their share; needs TENANTFAIR["SHARE"] = "slots"',
    )
    parser.add_argument(
        "--batch",
        action="store_true",
        help="end with 0 once nothing in its queues can start; throttled and paused runs stay",
    )
    parser.add_argument(
        "--max-tasks",
        type=integer(1),
        metavar="N",
        help="start N tasks, then drain and end with 0; with --processes, replace each after N tasks",
    )
    parser.add_argument(
        "--max-rss",
        type=size,
        metavar="SIZE",
        help="replace a worker process that uses more memory than this, such as 512M or 2G",
    )
    parser.add_argument(
        "--interval",
        type=duration(0.01, HOUR),
        metavar="DURATION",
        help='longest pause between polls; TENANTFAIR["POLL_INTERVAL"] unless given',
    )
    parser.add_argument(
        "--drain-timeout",
        type=duration(0, DAY),
        metavar="DURATION",
        help='how long running tasks may go on after a signal; TENANTFAIR["DRAIN_TIMEOUT"] unless given',
    )
    parser.add_argument(
        "--worker-id",
        type=_worker_id,
        metavar="ID",
        help="name in logs and in the database; information only (default: host:pid:random)",
    )
    parser.add_argument(
        "--database",
        action="append",
        metavar="ALIAS",
        help="serve only this database; repeat it for several (default: all of tenantfair's)",
    )
    parser.add_argument("--no-listen", action="store_true", help="only poll; hold no connection for LISTEN")
    parser.add_argument(
        "--health-file",
        type=Path,
        metavar="PATH",
        help="file touched once a second, while the database answers and takes writes",
    )
    parser.add_argument(
        "--metrics-port",
        type=_address,
        metavar="[HOST:]PORT",
        help="serve metrics at /metrics, on 127.0.0.1 unless a host is given",
    )
    parser.add_argument(
        "--reload",
        action=BooleanOptionalAction,
        default=None,
        help="start again when code changes (default: as DEBUG, unless --batch or --max-tasks)",
    )
    # Abbreviations that 0.1.0 accepted and newer flags share. Added here, they stay out of the help.
    flags = parser._option_string_actions
    flags |= dict.fromkeys(("--ma", "--max", "--max-"), flags["--max-tasks"])
    flags |= dict.fromkeys(("--r", "--re"), ArgumentParser().add_argument("--reload", action="store_true"))


def of_child(options: dict[str, Any], number: int) -> dict[str, Any]:
    """Return the options of a supervisor's child. The health file and the metrics port stay with it."""
    worker_id, suffix = options["worker_id"], f"-{number}"
    return {name: options[name] for name in _CHILD_OPTIONS} | {
        "worker_id": worker_id and worker_id[: _LONGEST_WORKER_ID - len(suffix)] + suffix,
        "processes": None,
        "health_file": None,
        "metrics_port": None,
    }


def _worker_id(text: str) -> str:
    if not (text.isascii() and text.isprintable() and 1 <= len(text) <= _LONGEST_WORKER_ID):
        raise ArgumentTypeError(f"{text!r} is not 1..63 printable ASCII characters")
    return text


def _queue(text: str) -> str:
    if not (text and text.isprintable()):
        raise ArgumentTypeError(f"{text!r} is not the name of a queue")
    return text


def _address(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    return host.strip("[]") or "127.0.0.1", integer(1, 65_535)(port)
