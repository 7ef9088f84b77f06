"""Reads when the runs of a queue's workers have last started, ended or shown progress."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cached_property
from typing import Final, NamedTuple

from django.db.models import Max, OuterRef, Q, Subquery

from tenantfair.db import Database
from tenantfair.db.plans import pk_in
from tenantfair.models import Progress, Run
from tenantfair.monitoring.completions import read_completions
from tenantfair.monitoring.figures import LIVE_ROWS, Figures, Finished, Running
from tenantfair.runs.explanation.capacity import WorkerLoad

NEVER: Final = timedelta.max
# An attempt is still moving until it has taken so many times as long as is usual for its task.
_PATIENCE: Final = 2


@dataclass(frozen=True)
class Movement:
    """The activity of the workers of `queue`. Each part is read on first use. An age may be `NEVER`."""

    figures: Figures
    queue: str | None

    @cached_property
    def threads(self) -> int:
        return sum(worker.threads for worker in self.figures.capacity.serving(self.queue))

    @cached_property
    def running(self) -> list[Running]:
        return self.figures.running_beside(self.queue)

    @cached_property
    def since_start(self) -> timedelta:
        """How long ago an attempt started."""
        ended = (run.since_start for run in self._finished if run.since_start is not None)
        return min([*(run.age for run in self.running), *ended], default=NEVER)

    @cached_property
    def since_any(self) -> timedelta:
        """How long ago a run started, ended or reported progress; zero while one is not unusually long."""
        ages = [self.since_start, *(run.age for run in self._finished if run.status != "cancelled")]
        if self.running:
            ages += [timedelta(0)] if self._is_as_usual() else self._since_reports()
        return min(ages)

    @cached_property
    def _finished(self) -> list[Finished]:
        shares = self.figures.capacity.shares_workers
        return (
            [run for run in self.figures.finished if shares(self.queue, run.queue_name)]
            if self.threads
            else []
        )

    def _is_as_usual(self) -> bool:
        completions = read_completions((run.task_path for run in self.running), self.figures.using)
        usual = {task: each.duration for task, each in completions.items() if each.duration}
        return any(run.age < _PATIENCE * usual.get(run.task_path, timedelta(0)) for run in self.running)

    def _since_reports(self) -> list[timedelta]:
        # Without a checkpoint, `updated_at` says nothing about the task.
        times = {"checkpoint": Max("updated_at", filter=Q(checkpoint_seq__gt=0))}
        if "tenantfair_progress" in self.figures.readable:
            progress = Progress.objects.filter(pk=OuterRef("claim_token"))
            times["progress"] = Max(Subquery(progress.values("reported_at")))
        runs = Run.objects.using(self.figures.using).filter(pk_in(run.pk for run in self.running))
        return [self.figures.now - at for at in runs.aggregate(**times).values() if at is not None]


class Movements:
    """Gives queues that have the same workers one `Movement`, so that many queues cost no more statements."""

    def __init__(self, figures: Figures) -> None:
        self._figures = figures
        self._by_workers: dict[tuple[WorkerLoad, ...], Movement] = {}

    def of(self, queue: str | None) -> Movement:
        workers = tuple(self._figures.capacity.serving(queue))
        return self._by_workers.setdefault(workers, Movement(self._figures, queue))


class Postponed(NamedTuple):
    """A run that has started before, and is due again when its queue's pause ends."""

    scope_key: str
    task_path: str
    since_first_start: timedelta


def read_postponed(figures: Figures, queue: str, end: datetime, within: timedelta) -> list[Postponed]:
    """Return such runs, if the last attempt of one and the end of the pause are both `within` from now."""
    params = {"queue": queue, "end": end, "within": within, "limit": LIVE_ROWS}
    return [Postponed(*row) for row in Database(figures.using).rows("postponed_runs", params)]
