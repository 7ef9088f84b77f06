"""`manage.py replay PATH`: a real job log under FIFO and with the default settings."""

import os
from argparse import ArgumentParser, ArgumentTypeError
from pathlib import Path
from typing import Any

from django.core.management.base import BaseCommand, CommandError

from example_project.demo.certificate import Verdicts
from example_project.demo.engines import CAP, FIFO, QUICK_START, SLOTS, STARTS, THREADS
from example_project.demo.replay import printing
from example_project.demo.replay.run import Pace, replay
from example_project.demo.replay.swf import Log, UnreadableLog, read_log
from example_project.demo.replay.waits import by_work, ideal_fifo
from example_project.devserver.processes import ChildFailed, Stopped, stoppable
from tenantfair.conf.values import MAX_CAP
from tenantfair.management.values import duration, integer
from tenantfair.utils.quantities import DAY, MINUTE

# At a much higher rate, the worker's overhead would cause most of the waiting.
_JOBS_A_SECOND = 60
_SECONDS = 20
# A certificate records for an hour at most.
_LONGEST = 50 * MINUTE
_SHARES = {engine.share: engine for engine in (STARTS, SLOTS)}


class Command(BaseCommand):
    """Makes the log's users tenants, compresses its time, and compares their waits."""

    help = "Replay a job log in Standard Workload Format (plain or .gz) under FIFO and tenantfair."
    # The checks may query the default database, and this command uses only databases of its own.
    requires_system_checks = ()

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("path", type=Path, help="the log")
        parser.add_argument("--limit", type=integer(1), metavar="N", help="replay the first N jobs only")
        parser.add_argument(
            "--share",
            action="append",
            choices=_SHARES,
            help="compare FIFO with this SHARE and no reserve, instead of the default settings",
        )
        parser.add_argument(
            "--load",
            type=_positive,
            metavar="X",
            help="scale the submit times alone, so that the jobs need this share of the threads' time",
        )
        pace = parser.add_mutually_exclusive_group()
        pace.add_argument("--speed", type=_positive, metavar="X", help="let X seconds of the log pass in one")
        pace.add_argument(
            "--seconds",
            type=duration(0.001, 365 * DAY),
            metavar="DURATION",
            help=f"time to submit all jobs in ({_SECONDS}s, or 1s per {_JOBS_A_SECOND} jobs)",
        )
        parser.add_argument(
            "--concurrency",
            type=integer(1, 1000),
            default=THREADS,
            metavar="N",
            help="threads of the worker (%(default)s)",
        )
        parser.add_argument(
            "--cap",
            type=integer(1, MAX_CAP),
            metavar="N",
            help=f"runs of one user at a time ({CAP}; no cap with --share)",
        )
        parser.add_argument("--users", action="store_true", help="also print each user's p95 wait")

    def handle(self, *args: Any, path: Path, limit: int | None, **options: Any) -> None:
        try:
            log = read_log(path, limit)
        except UnreadableLog as error:
            raise CommandError(str(error)) from error
        for number, reason in log.problems:
            self.stderr.write(f"line {number} skipped: {reason}")
        pace = _pace(log, options)
        jobs = pace.schedule(log)
        if max(job.at + job.seconds for job in jobs) > _LONGEST:
            raise CommandError(
                f"the replay would take over {_LONGEST // MINUTE} minutes; give --limit or a higher --speed"
            )
        self.stdout.write(printing.about(path.name, log, pace))
        self.stdout.flush()
        shares = [_SHARES[share] for share in dict.fromkeys(options["share"] or ())]
        engines = [FIFO, *(shares or [QUICK_START])]
        verdicts = Verdicts()
        try:
            with stoppable():
                waits = replay(engines, jobs, pace, os.environ["DATABASE_URL"], verdicts)
        except ChildFailed as error:
            raise CommandError(str(error)) from error
        except Stopped as stop:
            raise SystemExit(stop.code) from stop
        waits = {printing.IDEAL: ideal_fifo(jobs, pace.threads), **waits}
        users = by_work(jobs)
        if options["users"]:
            self.stdout.write("\n" + printing.per_user(waits, users, pace.speed))
        self.stdout.write("\n" + printing.summary(waits, users, pace.speed))
        self.stdout.write("\n" + verdicts.summary())
        if failures := verdicts.failures():
            raise CommandError("; ".join(failures))


def _pace(log: Log, options: dict[str, Any]) -> Pace:
    threads, compression = options["concurrency"], 1.0
    if options["load"] is not None:
        if not log.load(threads):
            raise CommandError("--load needs jobs that take time and are not all submitted at once")
        compression = options["load"] / log.load(threads)
    length = max(log.span / compression, *(job.run for job in log.jobs))
    seconds = options["seconds"] or max(_SECONDS, len(log.jobs) / _JOBS_A_SECOND)
    cap = options["cap"] or (None if options["share"] else CAP)
    return Pace(compression, options["speed"] or length / seconds or 1.0, threads, cap)


def _positive(text: str) -> float:
    number = float(text)
    if not 0 < number < float("inf"):
        raise ArgumentTypeError("must be more than 0")
    return number
