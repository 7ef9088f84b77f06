"""Answers `inspect()` and `ping()` from the table of workers and the runs, and measures a queue.

A node is a machine with all of its worker processes. It has the name that tasks see as `request.hostname`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, TypeVar

from tenantfair import databases, schema
from tenantfair.contrib.celery.messages import PREFIX, Message, latest_message
from tenantfair.contrib.celery.revoking import unfinished_calls
from tenantfair.contrib.celery.tasks import loaded_app
from tenantfair.db.plans import index_scans_only
from tenantfair.models import Run, WorkerStatus
from tenantfair.runs.reading import RunView, pages, views
from tenantfair.runs.states import SLICES, State

T = TypeVar("T")
Nodes = Mapping[str, list[WorkerStatus]]
Answers = dict[str, Any]

# How many runs of one state are read on each database for a partial list, and counted for a queue's length.
MOST_LISTED: Final = 1000
MOST_COUNTED: Final = 100_000
_LONGEST_ARGUMENT: Final = 16_384

_DUE: Final[tuple[State, ...]] = ("ready", "queued")
_KINDS: Final[Mapping[str, str]] = {
    "claimed": "active",
    "scheduled": "scheduled",
    **dict.fromkeys(_DUE, "reserved"),
}


def live_nodes() -> Nodes:
    """Return the live worker processes by the name of their node."""
    # A process that serves several databases has a row on each.
    rows = _everywhere(lambda alias: WorkerStatus.objects.using(alias).live())
    nodes: dict[str, list[WorkerStatus]] = {}
    for (host, _, _), worker in sorted({(row.host, row.pid, row.worker_id): row for row in rows}.items()):
        nodes.setdefault(f"celery@{host}", []).append(worker)
    return nodes


def queue_length(queue: str) -> int:
    """Return the number of the queue's due runs. It is 0 before the first migration, for a system check."""

    def count(alias: str) -> list[int]:
        if not schema.has_tables(alias):
            return []
        queued = Run.objects.using(alias).filter(queue_name=queue)
        return [queued.filter(SLICES[state].rows).values("pk")[:MOST_COUNTED].count() for state in _DUE]

    return min(sum(_everywhere(count)), MOST_COUNTED)


def due_messages(queue: str, start: int, end: int) -> list[Message]:
    """Return the queue's due messages from `start` to `end`, where 0 is the newest and -1 the oldest."""
    most = min(-start, MOST_COUNTED) if max(start, end) < 0 else MOST_COUNTED

    def oldest(alias: str) -> list[tuple[Any, int, str]]:
        if not schema.has_tables(alias):
            return []
        rows = Run.objects.using(alias).filter(queue_name=queue, task_path__startswith=PREFIX)
        due = (rows.filter(SLICES[state].rows).order_by("wake_at", "pk") for state in _DUE)
        return [(*key, alias) for each in due for key in each.values_list("wake_at", "pk")[:most]]

    wanted = sorted(_everywhere(oldest))[:most][::-1][start : end + 1 or None]
    found = {}
    for alias in {alias for _, _, alias in wanted}:
        rows = Run.objects.using(alias).filter(pk__in=[pk for _, pk, home in wanted if home == alias])
        for pk, args, state in rows.values_list("pk", "args", "state"):
            found[pk, alias] = latest_message(args[0], state)
    return [found[pk, alias] for _, pk, alias in wanted if (pk, alias) in found]


def _ping(nodes: Nodes, **_: Any) -> Answers:
    return {name: {"ok": "pong"} for name in nodes}


def _active(nodes: Nodes, safe: bool = False, **_: Any) -> Answers:
    return _listed(nodes, ["claimed"], lambda run, name: _request(run, name, nodes, safe=safe))


def _reserved(nodes: Nodes, **_: Any) -> Answers:
    return _listed(nodes, _DUE, lambda run, name: _shortened(_request(run, name, nodes)))


def _scheduled(nodes: Nodes, **_: Any) -> Answers:
    def entry(run: RunView, name: str) -> dict[str, Any]:
        eta = run.wake_at and run.wake_at.isoformat()
        return {"eta": eta, "priority": run.priority, "request": _shortened(_request(run, name, nodes))}

    # Code searches this list for a task, so it has to be whole.
    return _listed(nodes, ["scheduled"], entry, is_whole=True)


def _query_task(nodes: Nodes, ids: Iterable[str] | str, **_: Any) -> Answers:
    task_ids = [ids] if isinstance(ids, str) else list(ids)

    def read(alias: str) -> list[RunView]:
        run_ids = [run_id for task_id in task_ids for run_id in unfinished_calls(task_id, alias)]
        return views(Run.objects.using(alias).filter(run_id__in=run_ids).order_by("-pk"))

    answers: Answers = {name: {} for name in nodes}
    for run in _everywhere(read):
        if run.state in _KINDS and (name := _node_of(run, nodes)):
            request = _request(run, name, nodes)
            answers[name][request["id"]] = [_KINDS[run.state], request]
    return answers


def _registered(nodes: Nodes, taskinfoitems: Iterable[str] = (), **_: Any) -> Answers:
    """List the tasks of this process. A worker does not report its own."""

    def line(name: str, task: object) -> str:
        values = {key: getattr(task, key, None) for key in taskinfoitems}
        facts = " ".join(f"{key}={value}" for key, value in values.items() if value is not None)
        return f"{name} [{facts}]" if facts else name

    tasks = sorted(loaded_app().tasks.items())
    lines = [line(name, task) for name, task in tasks if not name.startswith("celery.")]
    return dict.fromkeys(nodes, lines)


def _stats(nodes: Nodes, **_: Any) -> Answers:
    return {
        name: {
            "pid": workers[0].pid,
            "uptime": int(max(each.seen_at - each.started_at for each in workers).total_seconds()),
            "broker": {"transport": "tenantfair"},
            "pool": {
                "implementation": "tenantfair",
                "max-concurrency": sum(each.threads for each in workers),
                "processes": [each.pid for each in workers],
            },
            # Workers do not count their runs by task.
            "total": {},
        }
        for name, workers in nodes.items()
    }


def _active_queues(nodes: Nodes, **_: Any) -> Answers:
    """List the queues that each node serves. For a worker that serves all, those that the app names."""
    app = loaded_app()
    routes = app.conf.task_routes if isinstance(app.conf.task_routes, Mapping) else {}
    named = [route.get("queue") if isinstance(route, Mapping) else route for route in routes.values()]
    named += [getattr(task, "queue", None) for task in app.tasks.values()]
    known = {*app.amqp.queues, *(queue for queue in named if isinstance(queue, str))}
    return {
        name: [
            {"name": queue, "routing_key": queue, "exchange": {"name": queue, "type": "direct"}}
            for queue in sorted({queue for each in workers for queue in each.queues or known})
        ]
        for name, workers in nodes.items()
    }


QUESTIONS: Final[Mapping[str, Callable[..., Answers]]] = {
    "active": _active,
    "active_queues": _active_queues,
    "ping": _ping,
    "query_task": _query_task,
    "registered": _registered,
    "reserved": _reserved,
    "scheduled": _scheduled,
    "stats": _stats,
}


def _everywhere(read: Callable[[str], Iterable[T]]) -> list[T]:
    """Join what each database has. Of several, one that is down is left out, as a silent worker would be."""
    aliases = databases.aliases()
    if len(aliases) == 1:
        return list(read(aliases[0]))
    parts = (databases.ask(alias, lambda: list(read(alias))) for alias in aliases)  # noqa: B023 - called at once
    return [item for part in parts for item in part or ()]


def _listed(
    nodes: Nodes, states: Sequence[State], entry: Callable[[RunView, str], Any], *, is_whole: bool = False
) -> Answers:
    """Return by node the entries of the runs in these states. It holds only a few large runs at a time."""

    def read(alias: str) -> Iterator[tuple[str, Any]]:
        rows, most = Run.objects.using(alias), None if is_whole else MOST_LISTED
        for state in states:
            with index_scans_only(alias):
                first = rows.filter(pk__in=SLICES[state].of(rows, None).values("pk")[:most])
                ours = first.filter(task_path__startswith=PREFIX).order_by("pk")
                sizes = list(ours.values_list("pk", pages.STORED_BYTES))
            for page in pages.by_size(sizes):
                for run in views(rows.filter(pk__in=page).order_by("pk")):
                    if _KINDS.get(run.state) == _KINDS[state] and (name := _node_of(run, nodes)):
                        yield name, entry(run, name)

    answers: Answers = {name: [] for name in nodes}
    for name, each in _everywhere(read):
        answers[name].append(each)
    return answers


def _node_of(run: RunView, nodes: Nodes) -> str | None:
    """Return the node that executes the run, or else the first that serves its queue."""

    def has(worker: WorkerStatus) -> bool:
        if run.state == "claimed":
            return worker.worker_id == run.claimed_by
        return worker.queues is None or run.queue_name in worker.queues

    return next((name for name, workers in nodes.items() if any(map(has, workers))), None)


def _shortened(request: dict[str, Any]) -> dict[str, Any]:
    """Replace each large argument by the beginning of its text. The others keep their places."""

    def short(value: Any) -> Any:
        return value if len(text := repr(value)) <= _LONGEST_ARGUMENT else f"{text[:100]}..."

    if isinstance(args := request["args"], list):
        request["args"] = list(map(short, args))
    if isinstance(kwargs := request["kwargs"], dict):
        request["kwargs"] = {name: short(value) for name, value in kwargs.items()}
    return request


def _request(run: RunView, node: str, nodes: Nodes, *, safe: bool = False) -> dict[str, Any]:
    message = latest_message(run.args[0], run.saved_state)
    texts = message.headers.get("argsrepr"), message.headers.get("kwargsrepr")
    args, kwargs = texts if safe else message.shown_arguments()
    started = run.last_attempted_at if run.state == "claimed" else None
    return {
        "id": message.task_id,
        "name": message.name,
        "type": message.name,
        "args": args,
        "kwargs": kwargs,
        "hostname": node,
        "time_start": started and started.timestamp(),
        "acknowledged": False,
        "delivery_info": {"exchange": "", "routing_key": run.queue_name, "priority": message.priority},
        "worker_pid": next((each.pid for each in nodes[node] if each.worker_id == run.claimed_by), None),
    }
