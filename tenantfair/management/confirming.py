"""The base of the commands that change many runs: the confirmation, progress and Ctrl-C."""

from __future__ import annotations

import signal
import threading
from argparse import ArgumentParser
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, TypeVar

from django.core.management.base import CommandError
from tqdm import tqdm

from tenantfair.management.base import (
    EXIT_INTERRUPTED,
    EXIT_USAGE,
    DomainCommand,
    add_actor_argument,
    add_common_arguments,
)
from tenantfair.management.values import DAY, duration

R = TypeVar("R")


def add_timeout_argument(parser: ArgumentParser) -> None:
    """Add `--timeout`, the wait for a tenant's running work."""
    parser.add_argument(
        "--timeout",
        type=duration(0, 365 * DAY),
        default=60,
        metavar="DURATION",
        help="how long to wait for running work (default: 60s)",
    )


def counted(number: int, noun: str = "run") -> str:
    """Return a number with its noun, such as "1,200 runs"."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


class ConfirmedCommand(DomainCommand):
    """A command that asks before it changes many runs, and shows its progress."""

    def add_shared_arguments(self, parser: ArgumentParser) -> None:
        """Add `--dry-run`, `--noinput`, `--actor`, `--database` and `--format`."""
        parser.add_argument("--dry-run", action="store_true", help="count only, change nothing")
        parser.add_argument(
            "--noinput", "--no-input", action="store_false", dest="interactive", help="do not ask first"
        )
        add_actor_argument(parser)
        add_common_arguments(parser)

    def confirm(self, question: str) -> None:
        """Ask on standard error, and raise `CommandError` unless the answer is yes."""
        self.stderr.write(f"{question} Type 'yes' to continue: ", style_func=str, ending="")
        self.stderr.flush()
        try:
            answer = input()
        except (EOFError, OSError, RuntimeError, ValueError):  # standard input is empty, closed or missing
            message = "there is no input to confirm with; pass --noinput"
            raise CommandError(message, returncode=EXIT_USAGE) from None
        except KeyboardInterrupt:
            raise CommandError("interrupted; nothing was changed", returncode=EXIT_INTERRUPTED) from None
        if answer.strip().lower() != "yes":
            raise CommandError("not confirmed; nothing was changed")

    def with_progress(
        self,
        work: Callable[..., R],
        nothing: R,
        measure: Callable[[R], tuple[int, int, int]],
        options: Mapping[str, Any],
    ) -> tuple[R, bool]:
        """Call `work(progress=...)`, and return what it committed and whether a signal stopped it.

        A terminal shows what `measure` makes of each partial result: the runs that are done, their total, and
        the running ones that the work waits for. Ctrl-C and SIGTERM take effect between batches, so the
        result is exact; before the first batch it is `nothing`. A second signal interrupts at once.
        """
        latest = nothing

        def show(result: R) -> None:
            nonlocal latest
            latest = result
            done, bar.total, running = measure(result)
            bar.set_postfix_str(f"waiting for {counted(running)}" if running else "", refresh=False)
            bar.update(done - bar.n)
            if stop.is_set():
                raise KeyboardInterrupt

        is_shown = options["verbosity"] > 0 and self.stderr.isatty()
        # Django's wrapper would end each refresh with a newline.
        with (
            suppress(KeyboardInterrupt),
            _deferred_signals() as stop,
            tqdm(file=self.stderr._out, unit=" runs", disable=not is_shown) as bar,
        ):
            return work(progress=show), False
        return latest, True


@contextmanager
def _deferred_signals() -> Iterator[threading.Event]:
    stop = threading.Event()

    def handle(*_: object) -> None:
        if stop.is_set():
            raise KeyboardInterrupt
        stop.set()

    is_main = threading.current_thread() is threading.main_thread()
    previous = {each: signal.signal(each, handle) for each in (signal.SIGINT, signal.SIGTERM) if is_main}
    try:
        yield stop
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
