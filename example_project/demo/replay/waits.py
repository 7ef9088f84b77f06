"""The waits of a replay, by group of users."""

import heapq
from collections import defaultdict
from collections.abc import Iterable, Sequence
from statistics import fmean, median
from typing import NamedTuple

from example_project.demo.engines import Job
from example_project.demo.figures import percentile

HEAVIEST = 3


class Waited(NamedTuple):
    """How long one job waited for its start."""

    user: str
    seconds: float


class Figures(NamedTuple):
    """The p95 waits of three groups of users, the mean wait of all jobs, and the mean of the users' means."""

    lighter_half: float
    median_user: float
    heaviest: float
    mean: float
    mean_user: float


def by_work(jobs: Iterable[Job]) -> list[str]:
    """Return the users by the sum of their run times, the heaviest first."""
    work: defaultdict[str, float] = defaultdict(float)
    for job in jobs:
        work[job.user] += job.seconds
    return sorted(work, key=lambda user: (-work[user], user))


def by_user(waits: Iterable[Waited]) -> dict[str, list[float]]:
    """Return each user's waits."""
    found = defaultdict(list)
    for user, seconds in waits:
        found[user].append(seconds)
    return dict(found)


def figures(waits: Sequence[Waited], users: Sequence[str]) -> Figures:
    """Sum up `waits`. `users` has the heaviest first; a group's p95 is taken over all its jobs."""
    of = by_user(waits)

    def p95(group: Sequence[str]) -> float:
        return percentile([seconds for user in group for seconds in of[user]], 0.95)

    return Figures(
        lighter_half=p95(users[len(users) // 2 :]),
        median_user=median(p95([user]) for user in users),
        heaviest=p95(users[:HEAVIEST]),
        mean=fmean(wait.seconds for wait in waits),
        mean_user=fmean(fmean(of[user]) for user in users),
    )


def ideal_fifo(jobs: Iterable[Job], threads: int) -> list[Waited]:
    """Compute the waits in a FIFO queue without overhead, to show how much the machine distorts a replay."""
    free_at = [0.0] * threads
    waits = []
    for job in jobs:
        start = max(free_at[0], job.at)
        heapq.heapreplace(free_at, start + job.seconds)
        waits.append(Waited(job.user, start - job.at))
    return waits
