"""Reads the shape of Celery's signatures and results, as the plain data that messages carry."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, TypeAlias
from uuid import uuid5

from celery.result import GroupResult

from tenantfair.contrib.celery.messages import run_id_of

_Signatures: TypeAlias = Iterable[Mapping[str, Any]] | None


def steps(signatures: _Signatures, *, members: bool = False) -> Iterator[Mapping[str, Any]]:
    """Yield the single tasks in the signatures; the members of chords only with `members`."""
    for signature in signatures or ():
        match signature.get("subtask_type"):
            case "chain" | "group":
                yield from steps(signature["kwargs"]["tasks"], members=members)
            case "chord":
                header = signature["kwargs"]["header"] if members else ()
                yield from steps([header] if isinstance(header, Mapping) else header, members=members)
                yield from steps(filter(None, [signature["kwargs"].get("body")]), members=members)
            case _:
                yield signature
        yield from steps(signature.get("options", {}).get("chain"), members=members)


def with_followers(signatures: Any, is_followed: bool = False) -> Iterator[tuple[Mapping[str, Any], bool]]:
    """Yield every single task in the signatures and their links, each with whether another follows it."""
    for signature in [signatures] if isinstance(signatures, Mapping) else signatures or ():
        options, parts = signature.get("options", {}), signature.get("kwargs", {})
        is_awaited = is_followed or any(options.get(name) for name in ("link", "chain", "chord"))
        match signature.get("subtask_type"):
            case "chain":
                yield from with_followers(parts["tasks"][:-1], True)
                yield from with_followers(parts["tasks"][-1:], is_awaited)
            case "group":
                yield from with_followers(parts["tasks"], is_awaited)
            case "chord":
                yield from with_followers(parts["header"], True)
                yield from with_followers(parts.get("body"), is_awaited)
            case _:
                yield signature, is_awaited
        # The rest of a chain is a stack, so its first item comes last.
        rest = options.get("chain") or ()
        yield from with_followers(rest[1:], True)
        yield from with_followers(rest[:1], is_followed)
        yield from with_followers(options.get("link"))
        yield from with_followers(options.get("link_error"))


def last_part(signature: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the single task or the group with which a signature ends."""
    match signature.get("subtask_type"):
        case "chain" if tasks := signature["kwargs"]["tasks"]:
            return last_part(tasks[-1])
        case "chord" if (body := signature["kwargs"].get("body")) is not None:  # an empty group is false
            return last_part(body)
    return signature


def step_ids(signatures: _Signatures, *, members: bool = False) -> list[str]:
    ids = (step.get("options", {}).get("task_id") for step in steps(signatures, members=members))
    return [str(task_id) for task_id in ids if task_id]


def name_steps(signatures: _Signatures, sender: str) -> None:
    """Give the `steps()` that have no id one that is the same when `sender` repeats its attempt."""
    for position, step in enumerate(steps(signatures, members=True)):
        step["options"].setdefault("task_id", str(uuid5(run_id_of(sender), str(position))))


def join_id(group_id: str) -> str:
    """Return the id of the task that waits for the members of a chord."""
    return str(uuid5(run_id_of(group_id), "join"))


def predecessors(result: Any) -> list[str]:
    """Return the ids of the tasks that must succeed before that of `result` is sent, the nearest first."""
    found = []
    while (result := getattr(result, "parent", None)) is not None:
        found.append(join_id(result.id) if isinstance(result, GroupResult) else result.id)
    return found


def leaves(result: Any, before: list[str]) -> Iterator[tuple[str, list[str]]]:
    """Yield the id of each task in `result` with its predecessors, of which `before` are known already."""
    before = [*predecessors(result), *before]
    if (members := getattr(result, "results", None)) is None:
        yield result.id, before
    else:
        for member in members:
            yield from leaves(member, before)
