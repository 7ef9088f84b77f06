"""The demo's first act: quiet customers behind one customer's backlog, under FIFO and tenantfair."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from example_project.demo.certificate import Verdicts
from example_project.demo.engines import FIFO, QUICK_START, THREADS, Engine, site
from example_project.devserver.processes import ChildFailed

_ROW = "   {:10}{:>26}{:>24}{:>18}"


@dataclass(frozen=True)
class Uploads:
    """How many statements are uploaded, and how many worker commands book them under which cap."""

    noisy: int
    quiet: int
    each: int
    workers: int
    cap: int

    @property
    def total(self) -> int:
        return self.noisy + self.quiet * self.each


class Served(NamedTuple):
    """One customer: the runs that started before its first one, and the seconds until its last one ended."""

    slug: str
    passed_over: int
    done_after: float
    booked: int


def act(uploads: Uploads, server_url: str, verdicts: Verdicts) -> Iterator[str]:
    """Run the act, and yield each line of its output as soon as it is known."""
    yield (
        f"1. One noisy customer uploads {uploads.noisy:,} statements, then {uploads.quiet} quiet ones upload"
        f" {uploads.each} each.\n"
        f"   {uploads.workers * THREADS} threads book them. The cap is {uploads.cap}.\n"
    )
    yield _ROW.format("", "runs ahead of a quiet one", "quiet ones done after", "all done after")
    for engine in (FIFO, QUICK_START):
        customers = _book(engine, uploads, server_url, verdicts)
        quiet = [customer for customer in customers if customer.slug != "noisy"]
        ahead = [customer.passed_over for customer in quiet]
        yield _ROW.format(
            engine.name,
            f"{min(ahead):,} to {max(ahead):,}",
            f"{max(customer.done_after for customer in quiet):.1f} s",
            f"{max(customer.done_after for customer in customers):.1f} s",
        )


def _book(engine: Engine, uploads: Uploads, server_url: str, verdicts: Verdicts) -> list[Served]:
    with site(server_url, engine, purpose="demo", cap=uploads.cap) as service:
        # An empty load sets up the policy. The recording can then start before the first wait does.
        service.manage("load", "--noisy=0", "--quiet=0")
        with verdicts.recording(service):
            service.manage(
                "load", f"--noisy={uploads.noisy}", f"--quiet={uploads.quiet}", f"--each={uploads.each}"
            )
            with service.working(processes=uploads.workers, threads=THREADS):
                service.wait_until("all_finished", seconds=uploads.total / 10)
        customers = [Served(*row) for row in service.rows("customers")]
    booked = sum(customer.booked for customer in customers)
    if booked != uploads.total:
        raise ChildFailed(f"{booked:,} of {uploads.total:,} statements were booked under {engine.name}")
    return customers
