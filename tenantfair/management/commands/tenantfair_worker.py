"""`manage.py tenantfair_worker`: claim runs and run them until told to stop."""

from __future__ import annotations

import logging
import os
import sys
import time
from argparse import RawDescriptionHelpFormatter
from collections.abc import Iterable
from typing import Any, Final

from django.conf import settings as django_settings
from django.core.management.base import BaseCommand, CommandError, CommandParser, DjangoHelpFormatter

from tenantfair.conf import get_settings, require_default_cap
from tenantfair.exceptions import InactiveEngine
from tenantfair.management import worker_options
from tenantfair.management.base import EXIT_CONFIG, EXIT_USAGE, exit_codes
from tenantfair.telemetry.failures import FRAMEWORK_LOGGERS
from tenantfair.worker import EXIT_DRAINED, EXIT_FORCED, EXIT_UNDRAINED, Worker
from tenantfair.worker.process import exit
from tenantfair.worker.process.reloading import Reloader, is_first_start
from tenantfair.worker.process.supervisor import Supervisor, SupervisorLink

_SWITCH_SECONDS: Final = 0.001

HELP: Final = """\
Claim runs and run them until told to stop.

A worker serves all of tenantfair's databases unless --database names some. They share its threads in turn.

A worker serves all queues unless --queue names some. A tenant's cap holds across all queues.

SIGTERM or SIGINT drains: nothing more is claimed, what has not begun is given back, running tasks may end or
yield until --drain-timeout. A second signal ends the process at once.

A task that does not stop at its time limit or after a cancel is ended with its process, which is replaced.

Exit codes: 0 drained, 1 forced by a second signal, one of its own threads has died or --batch could not reach
a database, 2 wrong usage, 75 tasks still ran at the drain timeout, 78 settings or a schema that do not fit.
"""


class _HelpFormatter(DjangoHelpFormatter, RawDescriptionHelpFormatter):
    """Django's order of options, and paragraphs kept as they are."""


class Command(BaseCommand):
    help = HELP
    # The worker verifies what it needs itself, and has an exit code of its own for it.
    requires_system_checks = ()
    _last_worker: Worker | None = None
    _owns_process = False
    # How this process is replaced: by its supervisor, by itself, or, if it is a host's, not at all.
    _link: SupervisorLink | None = None
    _replacer: exit.Replacer | None = None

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
            if self._last_worker is not None:
                exit.limit_exit(code, self._exit_deadline())

    def create_parser(self, prog_name: str, subcommand: str, **kwargs: Any) -> CommandParser:
        kwargs.setdefault("formatter_class", _HelpFormatter)
        return super().create_parser(prog_name, subcommand, **kwargs)

    def add_arguments(self, parser: CommandParser) -> None:
        worker_options.add_arguments(parser)

    def handle(self, *args: Any, **options: Any) -> None:
        if (link := SupervisorLink.inherited()) is not None:
            self._link = link
            options |= link.options
        options["database"] = _aliases(options["database"])
        _show_log(options["verbosity"])
        if options["reload"] is None:
            ends_by_itself = options["batch"] or (options["max_tasks"] and not options["processes"])
            options["reload"] = django_settings.DEBUG and not ends_by_itself
        if options["processes"] is not None:
            self._supervise(options)
            return
        if self._link is None and self._owns_process and exit.is_own_command_line():
            options["max_tasks"] = exit.take_over(options["max_tasks"])
            self._replacer = exit.Replacer()
            self._replacer.when_frozen(self._end_frozen)
        if options["reload"] and self._link is not None:
            self._work_until_changed(options)
        elif options["reload"]:
            if is_first_start():
                _require_settings()
            self._work_until_reloaded(options)
        else:
            self._leave(self._run(self._worker(options)))
        # Under `call_command()` the exit is the caller's business, unless a signal has asked for it.
        if not self._owns_process and self._last_worker and self._last_worker.drain_deadline is not None:
            exit.limit_exit(EXIT_DRAINED, self._exit_deadline())

    def _supervise(self, options: dict[str, Any]) -> None:
        if os.name != "posix":
            raise CommandError("--processes needs a POSIX system", returncode=EXIT_USAGE)
        _require_settings()
        command, environment = exit.command_line(), dict(os.environ)
        if not (self._owns_process and exit.is_own_command_line()):
            if "DJANGO_SETTINGS_MODULE" not in environment:
                raise CommandError("--processes needs DJANGO_SETTINGS_MODULE", returncode=EXIT_CONFIG)
            command = [sys.executable, "-m", "django", "tenantfair_worker"]
            environment["PYTHONPATH"] = os.pathsep.join(sys.path)
        drain_timeout = options["drain_timeout"]
        with exit_codes():
            code = Supervisor(
                processes=options["processes"],
                command=command,
                environment=environment,
                options=lambda number: worker_options.of_child(options, number),
                drain_timeout=get_settings().drain_timeout if drain_timeout is None else drain_timeout,
                until_idle=options["batch"],
                health_file=options["health_file"],
                metrics_address=options["metrics_port"],
                using=options["database"],
            ).run()
        if code != EXIT_DRAINED:
            raise CommandError(f"A worker process ended with exit code {code}.", returncode=code)

    def _exit_deadline(self) -> float:
        """Return when the process must be gone: at the end of the drain, else a drain timeout from now."""
        if (worker := self._last_worker) is None:
            return time.monotonic()
        return worker.drain_deadline or time.monotonic() + worker.config.drain_timeout

    def _worker(self, options: dict[str, Any]) -> Worker:
        # `call_command()` passes a keyword on as it is.
        queues = [options["queue"]] if isinstance(options["queue"], str) else options["queue"]
        with exit_codes():
            return Worker(
                using=options["database"],
                concurrency=options["concurrency"],
                interval=options["interval"],
                drain_timeout=options["drain_timeout"],
                worker_id=options["worker_id"],
                until_idle=options["batch"],
                max_tasks=options["max_tasks"],
                listen=False if options["no_listen"] else None,
                health_file=options["health_file"],
                metrics_address=options["metrics_port"],
                queues=queues,
                reserve=options["reserve"],
                max_rss=options["max_rss"],
                owns_process=self._link is not None or self._replacer is not None,
                supervisor_pid=self._link.supervisor_pid if self._link else None,
            )

    def _run(self, worker: Worker) -> int:
        # With many CPU-bound tasks, a service thread waits this long for the GIL behind each of them.
        sys.setswitchinterval(min(sys.getswitchinterval(), _SWITCH_SECONDS))
        self._last_worker = worker
        worker.on_drain = lambda: exit.abort_if_frozen(worker.config.drain_timeout)
        if self._link is not None:
            self._link.attach(worker)
        try:
            with exit_codes():
                return worker.run()
        except CommandError as error:
            # A legacy worker in a domain that was switched is a setting that cannot work.
            if isinstance(error.__cause__, InactiveEngine):
                raise CommandError(str(error), returncode=EXIT_CONFIG) from error.__cause__
            raise
        finally:
            if worker.drain_deadline is not None:
                exit.cancel_abort()
            if self._link is not None:
                self._link.report(worker)

    def _work_until_changed(self, options: dict[str, Any]) -> None:
        """Work as a supervisor's child, which ends at a change of code: its successor loads the new code."""
        with Reloader() as reloader:
            worker = self._worker(options)
            code = reloader.supervise(lambda: self._run(worker), worker.stop)
        self._leave(code)

    def _work_until_reloaded(self, options: dict[str, Any]) -> None:
        code = EXIT_DRAINED
        with Reloader() as reloader:
            try:
                worker = self._worker(options)
                code = reloader.supervise(lambda: self._run(worker), worker.stop)
            except CommandError as error:
                self.stderr.write(self.style.ERROR(f"{error} Waiting for a change."))
            if not reloader.should_restart:
                self._leave(code)
            reloader.wait()
        if reloader.should_restart:
            reloader.restart(is_drained=code == EXIT_DRAINED, deadline=self._exit_deadline())

    def _end_frozen(self) -> None:
        """End all tasks at the watchdog's signal; the watchdog then records their outcomes."""
        worker = self._last_worker
        if self._replacer is None or worker is None or worker.is_asked_to_stop or worker.tasks_left == 0:
            os._exit(EXIT_UNDRAINED)
        self._replacer.replace_now(worker.tasks_left)

    def _leave(self, code: int) -> None:
        if (worker := self._last_worker) is not None and code in (EXIT_DRAINED, EXIT_UNDRAINED):
            if self._replacer is not None and worker.wants_successor and worker.tasks_left != 0:
                if code == EXIT_DRAINED:
                    self._replacer.replace_after_hooks(self._exit_deadline(), worker.tasks_left)
                self._replacer.replace(worker.tasks_left)
            if worker.has_cut_off:
                exit.exit_now(EXIT_DRAINED, self._link.kill_group_if_orphaned if self._link else None)
        if code == EXIT_DRAINED:
            return
        # Tasks still run in threads that nothing can end; an ordinary exit would wait or crash under them.
        if code == EXIT_FORCED:
            message = "Forced to stop; running tasks were cut off."
        else:
            message = "Not drained in time; the remaining runs go on elsewhere when their leases end."
        exit.exit_now(code, lambda: self.stderr.write(message))


def _aliases(given: str | Iterable[str] | None) -> list[str] | None:
    """Return the aliases of `--database`, which `call_command()` may pass on as one string."""
    if given is None:
        return None
    aliases = [given] if isinstance(given, str) else list(given)
    for alias in aliases:
        if alias not in django_settings.DATABASES:
            raise CommandError(
                f"--database must name a key of DATABASES, not {alias!r}", returncode=EXIT_USAGE
            )
    return aliases or None


def _require_settings() -> None:
    with exit_codes():
        settings = get_settings()
        if settings.engine == "tenant_fair":
            require_default_cap(settings)


def _show_log(verbosity: int) -> None:
    """Show the worker's messages where the project configures no logging for them."""
    logger = logging.getLogger("tenantfair")
    if verbosity == 0 and not django_settings.LOGGING:
        # With DEBUG, Django's default logging prints the start and the end of each task.
        for name in FRAMEWORK_LOGGERS:
            logging.getLogger(name).setLevel(logging.WARNING)
    if verbosity == 0 or logger.hasHandlers():
        return
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("{asctime} {levelname} {message}", style="{"))
    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG if verbosity > 1 else logging.INFO)
