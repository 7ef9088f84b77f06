"""What a replay prints: what is replayed, and the waits under each engine in seconds of the log."""

from collections.abc import Iterable, Mapping, Sequence

from example_project.demo.figures import percentile
from example_project.demo.replay.run import Pace
from example_project.demo.replay.swf import Log
from example_project.demo.replay.waits import HEAVIEST, Waited, by_user, figures

IDEAL = "ideal FIFO"
_TITLES = (
    "lighter half of the users, p95",
    "median user, p95",
    f"{HEAVIEST} heaviest users, p95",
    "all jobs, mean",
    "mean user, mean",
)
_STARTS_NOTE = "This log records start times only, so they stand in for the submit times."
_LEGEND = f"""\
Users are ranked by the sum of their run times. "{IDEAL}" is computed for a queue without overhead:
the further FIFO is from it, the more this machine has distorted the replay. A lower --speed helps."""


def about(name: str, log: Log, pace: Pace) -> str:
    """Return what is replayed, and how."""
    users = len({job.user for job in log.jobs})
    cap = "no cap" if pace.cap is None else f"a cap of {pace.cap}"
    lines = [
        f"{name}: {len(log.jobs):,} jobs of {users} users over {log.span / 3600:,.1f} hours,"
        f" {len(log.problems)} bad lines skipped.",
        *([_STARTS_NOTE] if log.submits_are_starts else []),
        f"One worker with {pace.threads} threads and {cap}, at {pace.speed:,.0f} times the speed of the log.",
    ]
    if log.span:
        lines.append(
            f"The jobs arrive within {log.span / pace.compression / pace.speed:,.0f} s, at a load of"
            f" {log.load(pace.threads) * pace.compression:.2f}"
            f" (submit times divided by {pace.compression:.3g})."
        )
    return "\n".join(lines)


def summary(waits: Mapping[str, Sequence[Waited]], users: Sequence[str], speed: float) -> str:
    """Return the table of waits by group of users, with a column for each engine."""
    columns = [figures(each, users) for each in waits.values()]
    rows = zip(_TITLES, zip(*columns, strict=True), strict=True)
    return f"{_table('waits in seconds of the log', waits, rows, speed)}\n\n{_LEGEND}"


def per_user(waits: Mapping[str, Sequence[Waited]], users: Sequence[str], speed: float) -> str:
    """Return the table of each user's p95 wait, the heaviest user first."""
    columns = [by_user(each) for each in waits.values()]
    rows = ((user, [percentile(column[user], 0.95) for column in columns]) for user in users)
    return _table("p95 wait in seconds of the log", waits, rows, speed)


def _table(
    title: str, names: Iterable[str], rows: Iterable[tuple[str, Sequence[float]]], speed: float
) -> str:
    header = f"{title:32}" + "".join(f"{name:>12}" for name in names)
    lines = (f"{label:32}" + "".join(f"{wait * speed:12,.0f}" for wait in row) for label, row in rows)
    return "\n".join([header, *lines])
