"""Tells pruning which finished runs a chord or a replaced task still needs.

A failed chord goes in this order: its failed members, its join, and then the other members. So whatever can
still be retried finds the runs that it needs, and no two runs keep each other.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from typing import Any, Final

from celery.result import result_from_tuple
from django.db.models import QuerySet
from django.db.models.fields.json import KT
from kombu.exceptions import KombuError

from tenantfair.contrib.celery import canvas, options, results
from tenantfair.contrib.celery.messages import JOIN, PREFIX, Message, run_id_of
from tenantfair.models import Batch, Run

_TASKS_PER_READ: Final = 200
# A note has no message, raw SQL can store anything, and the app need not accept what it has sent.
_UNREADABLE: Final = (KombuError, AttributeError, LookupError, TypeError, ValueError)


def still_needed(runs: QuerySet[Run]) -> set[int]:
    """Return the primary keys of those of the finished `runs` that must stay."""
    needed: set[int] = set()
    readers: list[tuple[int, str, str]] = []
    for pk, status, path, headers in runs.values_list("pk", "status", "task_path", KT("args__0__headers")):
        with suppress(*_UNREADABLE):
            if group_id := json.loads(headers).get("group"):
                readers.append((pk, status, canvas.join_id(group_id)))
            if status == Run.Status.COMPLETED:
                continue  # it has passed its result on to the next step
            # One at a time, because a message can carry a whole chord.
            stored = runs.filter(pk=pk).values_list("args", flat=True)[0][0]
            args, _, embedded = Message.load(stored).decode(options.get_app())
            is_join = path == PREFIX + JOIN
            unsent = [args[-1]] if is_join else embedded.get("chain")
            readers += [(pk, status, each) for each in _waiting_for(unsent)]
            if is_join and status == Run.Status.FAILED and _has_member_to_come(args[0], runs.db):
                needed.add(pk)
    unfinished: set[str] = set()
    failed: set[str] = set()
    for page in _pages({task_id for _, _, task_id in readers}):
        for task_id, found in results.read_own(page, runs.db).items():
            if _may_go_on(found):
                (failed if found.run and found.run.state == "failed" else unfinished).add(task_id)
    return needed | {
        pk
        for pk, status, task_id in readers
        if task_id in unfinished or (task_id in failed and status != Run.Status.FAILED)
    }


def _waiting_for(signatures: Any) -> Iterator[str]:
    """Yield the ids of the tasks that may wait for these steps: one that they replace, or a chord's join."""
    yield from canvas.step_ids(signatures)
    for step in canvas.steps(signatures):
        if group_id := step.get("options", {}).get("group_id"):
            yield canvas.join_id(group_id)


def _has_member_to_come(members: list[Any], alias: str) -> bool:
    """Return whether a member can still succeed, or has done so and its batch has yet to tell the join."""
    app = options.get_app()
    leaves = (leaf for each in members for leaf in canvas.leaves(result_from_tuple(each, app), []))
    for page in _pages(each for task_id, before in leaves for each in (task_id, *before)):
        if any(map(_may_go_on, results.read_own(page, alias).values())):
            return True
        batch_ids = Run.objects.filter(run_id__in=map(run_id_of, page)).values("batch_id")
        if Batch.objects.using(alias).filter(pk__in=batch_ids, finished_at=None).exists():
            return True
    return False


def _may_go_on(task: results.Found) -> bool:
    return task.is_in_doubt or (task.run is not None and task.run.state not in {"completed", "cancelled"})


def _pages(task_ids: Iterable[str]) -> Iterator[list[str]]:
    rest = iter(task_ids)
    while page := list(islice(rest, _TASKS_PER_READ)):
        yield page
