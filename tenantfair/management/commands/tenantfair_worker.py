"""`manage.py tenantfair_worker`: claim runs and run them until told to stop."""

from __future__ import annotations

from argparse import ArgumentTypeError, BooleanOptionalAction, RawDescriptionHelpFormatter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, get_args

from django.core.management.base import BaseCommand, CommandError, CommandParser, DjangoHelpFormatter

from tenantfair.conf.values import Pool
from tenantfair.exceptions import InactiveEngine
from tenantfair.management.base import EXIT_CONFIG, EXIT_USAGE, command_error, exit_codes, require_alias
from tenantfair.management.values import duration, integer, size
from tenantfair.utils.quantities import DAY, HOUR
from tenantfair.worker import EXIT_DRAINED, EXIT_FORCED
from tenantfair.worker.startup import preflight
from tenantfair.worker.supervision.roles import Roles
from tenantfair.worker.supervision.supervisor import LONGEST_WORKER_ID

HELP: Final = """\
Claim runs and run them until told to stop.

A worker serves all of tenantfair's databases unless --database names some. They share its threads in turn.

A worker serves all queues unless --queue or --exclude-queue names some. A tenant's cap holds across all.

SIGTERM or SIGINT drains: nothing more is claimed, what has not begun is given back, running tasks may end or
yield until --drain-timeout and are then given back. Tasks that cannot start again are waited for. A second
signal ends the process at once, unless it is a SIGTERM within 2 s of the first, or a SIGINT within 0.5 s.

A task that does not stop at its time limit or after a cancel is ended with its process, which is replaced.
After that, or a crash, the runs of its tenant execute in task processes for a while.

Exit codes: 0 drained, 1 forced by a second signal, one of its own threads has died or --batch could not reach
a database, 2 wrong usage, 75 tasks still ran at the drain timeout, 78 settings or a schema that do not fit,
or a pool that never could start a process.
"""


class _HelpFormatter(DjangoHelpFormatter, RawDescriptionHelpFormatter):
    """Orders the options as Django does, and keeps the paragraphs of the description."""


class Command(BaseCommand):
    help = HELP
    # The worker verifies what it needs itself, and has an exit code of its own for it.
    requires_system_checks = ()
    # Whether the process was started for this command. Under `call_command()` it belongs to the caller.
    _owns_process = False
    _roles: Roles | None = None

    def run_from_argv(self, argv: list[str]) -> None:
        self._owns_process = True
        code = EXIT_FORCED
        try:
            super().run_from_argv(argv)
            code = EXIT_DRAINED
        except SystemExit as end:
            code = end.code if isinstance(end.code, int) else code
            raise
        finally:
            if self._roles and self._roles.process:
                self._roles.process.limit_exit(code)

    def add_arguments(self, parser: CommandParser) -> None:
        # Not through `create_parser()`: django-configurations replaces that, and takes no keywords.
        if parser.formatter_class is DjangoHelpFormatter:
            parser.formatter_class = _HelpFormatter
        _add_flags(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        with exit_codes():
            preflight.require_posix()
        self._roles = Roles(self._owns_process, _exit_codes, self.stderr.write)
        self._roles.play(options["verbosity"], lambda: _checked(options))


def _checked(options: dict[str, Any]) -> dict[str, Any]:
    """Return the values of our flags. `call_command()` checks no keyword, and may pass on one alias."""
    aliases = [given] if isinstance(given := options["database"], str) else list(given or ())
    for alias in aliases:
        require_alias(alias)
    if options["queue"] and options["exclude_queue"]:
        message = "--exclude-queue cannot be combined with --queue. Leave one of them out"
        raise CommandError(message, returncode=EXIT_USAGE)
    if options["pool"] not in (None, *get_args(Pool)):
        raise CommandError("--pool must be threads or processes", returncode=EXIT_USAGE)
    if options["pool"] == "processes" and options["event_loop"]:
        raise CommandError("--event-loop cannot be combined with --pool processes", returncode=EXIT_USAGE)
    _add_flags(parser := CommandParser())
    names = [*vars(parser.parse_args([])), "verbosity"]
    return {name: options[name] for name in names} | {"database": aliases or None}


@contextmanager
def _exit_codes() -> Iterator[None]:
    with exit_codes():
        try:
            yield
        except InactiveEngine as error:
            # A FIFO worker cannot work in a database that was switched, so its settings are at fault.
            raise command_error(error, EXIT_CONFIG) from error


def _add_flags(parser: CommandParser) -> None:
    parser.add_argument(
        "--concurrency",
        type=integer(1, 1000),
        metavar="N",
        help='tasks at once; TENANTFAIR["CONCURRENCY"] unless given',
    )
    parser.add_argument(
        "--pool",
        choices=get_args(Pool),
        help='run tasks in threads, or in lasting processes; TENANTFAIR["POOL"] unless given',
    )
    parser.add_argument(
        "--preload",
        action="store_true",
        help="fork task processes from one copy of the project, which must be safe to fork",
    )
    parser.add_argument(
        "--event-loop",
        action=BooleanOptionalAction,
        default=None,
        help='run coroutine tasks on one lasting event loop; TENANTFAIR["EVENT_LOOP"] unless given',
    )
    parser.add_argument(
        "--processes",
        type=integer(1, 256),
        metavar="N",
        help="supervise N worker processes, each with its own --concurrency (default: one)",
    )
    parser.add_argument(
        "--queue",
        action="append",
        type=_queue,
        metavar="NAME",
        help="serve only these queues; repeat it or separate them by commas (default: *, all queues)",
    )
    parser.add_argument(
        "--exclude-queue",
        action="append",
        type=_queue,
        metavar="NAME",
        help="serve the project's declared queues except this one; repeat it for several",
    )
    parser.add_argument(
        "--reserve",
        type=integer(0, 999),
        metavar="N",
        help='keep N threads from tenants above their share; needs TENANTFAIR["SHARE"] = "slots"'
        ' (default: by TENANTFAIR["RESERVE"])',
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
        help="start N tasks, then drain and end with 0; with --processes or --pool processes,"
        " replace each process after N tasks",
    )
    parser.add_argument(
        "--max-rss",
        type=size,
        metavar="SIZE",
        help="replace a process that uses more memory than this, such as 512M or 2G",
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


def _worker_id(text: str) -> str:
    if not (text.isascii() and text.isprintable() and 1 <= len(text) <= LONGEST_WORKER_ID):
        raise ArgumentTypeError(f"{text!r} is not 1..63 printable ASCII characters")
    return text


def _queue(text: str) -> str:
    if not (text and text.isprintable()):
        raise ArgumentTypeError(f"{text!r} is not the name of a queue")
    return text


def _address(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    return host.strip("[]") or "127.0.0.1", integer(1, 65_535)(port)
