"""Spells out which runs a command's filters select, and resolves the name that was typed for a task."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from difflib import get_close_matches
from typing import Any, Final, get_args

from django.core.management.base import CommandError

from tenantfair.core.display import printable, quoted
from tenantfair.core.task_paths import paths_of, present_path, task_paths
from tenantfair.management.base import EXIT_USAGE
from tenantfair.management.output import counted
from tenantfair.runs.reading.searching import short_name
from tenantfair.runs.states import Word

_MOST_TASKS: Final = 5

# The number of runs by task and word, from `Selection.census()`.
Census = Counter[tuple[str, str]]


def resolve_task(name: str, tasks: Collection[str]) -> str:
    """Return the one of `tasks` that has this path, name or short name, or else `name` itself.

    A short name gives the present path of a task that has been moved or renamed.
    Raises `CommandError` if it fits several tasks.
    """
    whole = [path for path in task_paths(name) if path in tasks][:1]
    present = {path: present_path(path) for path in (() if whole else tasks)}
    fitting = whole or sorted({new for old, new in present.items() if name in map(short_name, (old, new))})
    if len(fitting) > 1:
        message = f"--task {quoted(name)} fits several tasks; name one of {_listed(fitting)}"
        raise CommandError(message, returncode=EXIT_USAGE)
    return fitting[0] if fitting else name


def task_hint(name: str, tasks: Collection[str]) -> str:
    """Return the warning for a task that is not among `tasks`, which the other filters select."""
    warning = f"Warning: no run of the task {quoted(name)} matches."
    typed = short_name(name).lower()
    near = get_close_matches(typed, {short_name(path).lower() for path in tasks}, cutoff=0.75)
    if similar := sorted(path for path in tasks if short_name(path).lower() in near or typed in path.lower()):
        return f"{warning} Did you mean {_listed(similar)}?"
    return f"{warning} The other filters match runs of {_listed(sorted(tasks))}." if tasks else warning


def describe(census: Census, filters: Mapping[str, Any], spared: int) -> list[str]:
    """Return the lines that say how many runs are selected, in which states and of which tasks."""
    words: Counter[str] = Counter()
    tasks: Counter[str] = Counter()
    stored = {task for task, _ in census}
    chosen = stored if filters["task"] is None else paths_of(filters["task"], stored)
    for (task, word), number in census.items():
        if task in chosen:
            words[word] += number
            tasks[task] += number
    lines = []
    if words:
        states = ", ".join(f"{words[word]:,} {_spelled(word)}" for word in get_args(Word) if words[word])
        names = _listed([f"{task} ({number:,})" for task, number in tasks.most_common()])
        lines.append(f"Selected {counted(words.total())}: {states}. Tasks: {names}.")
    if spared:
        lines.append(f"Spared {counted(spared)} of on_end tasks. To cancel those too, name their --task.")
    state = filters["state"] or ()
    if "waiting" in ([state] if isinstance(state, str) else state):
        lines.append(
            '"waiting" selects runs that wait for a key, or for a signal without a timeout. Runs that'
            ' wait to start are "due".'
        )
    return lines


def _spelled(word: str) -> str:
    return "waiting for a signal or a key" if word == "waiting" else word


def _listed(names: list[str]) -> str:
    rest = len(names) - _MOST_TASKS
    return printable(", ".join(names[:_MOST_TASKS])) + (f" and {rest:,} more" if rest > 0 else "")
