"""Lists Celery's settings and task options that tenantfair does not honour.

The system checks and the manual's reference both come from this table. A test lists all other names of the
installed Celery, so that a new option cannot go unnoticed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, NamedTuple

from celery import Celery, Task
from celery.app.defaults import DEFAULTS

from tenantfair.conf import get_settings
from tenantfair.contrib.celery import batches, own_options, starts
from tenantfair.contrib.celery.options import URL
from tenantfair.frameworks import default_pool


def _is_changed(conf: Any, name: str) -> bool:
    return bool((value := conf.get(name)) and value != DEFAULTS.get(name))


def _is_changed_in_threads(conf: Any, name: str) -> bool:
    return _is_changed(conf, name) and default_pool() == "threads"


def _is_changed_without_retention(conf: Any, name: str) -> bool:
    return _is_changed(conf, name) and conf.result_backend == URL and not get_settings().retention


def _is_off_with_acks_late(task: Task, name: str) -> bool:
    return bool(task.acks_late) and getattr(task, name, None) is False


def _is_unset_with_acks_late(task: Task, name: str) -> bool:
    return bool(task.acks_late) and not (getattr(task, name, None) or starts.retries_losses(task))


def _is_changed_with_our_backend(conf: Any, name: str) -> bool:
    return _is_changed(conf, name) and conf.result_backend == URL


def _is_set_without_autoretry(task: Task, name: str) -> bool:
    return bool(getattr(task, name, None)) and not getattr(task, "autoretry_for", None)


def _is_replaced(task: Task, name: str) -> bool:
    return getattr(task, name) != getattr(Task, name) and not batches.is_batched(task)


class Row(NamedTuple):
    """Names that fare alike, separated by spaces."""

    settings: str = ""
    options: str = ""
    hint: str = ""
    # Whether to report a name. It is given each task if the row has options, and else the configuration.
    # None if the row has a check of its own.
    is_used: Callable[[Any, str], bool] | None = _is_changed


ROWS: Final = (
    Row("task_default_rate_limit", "rate_limit", "Give the task's queue that rate.", None),
    Row("task_protocol", hint="It must be 2.", is_used=None),
    Row(
        "task_reject_on_worker_lost",
        "reject_on_worker_lost",
        "With acks_late, a dead worker's task starts again. Make it safe to repeat, and set this to True.",
        _is_unset_with_acks_late,
    ),
    Row(
        "worker_deduplicate_successful_tasks",
        hint="A task that is killed in on_success starts again, unless another backend has its result.",
        is_used=_is_changed_with_our_backend,
    ),
    Row(
        "task_acks_on_failure_or_timeout task_acks_on_failure task_acks_on_timeout",
        "acks_on_failure_or_timeout acks_on_failure acks_on_timeout",
        "A failure or a hard time limit is final. Call retry(), also at a soft limit.",
        _is_off_with_acks_late,
    ),
    # These are options of tenantfair's own tasks.
    Row("", "retry_limit retry_on", "Use max_retries and autoretry_for.", own_options.is_given),
    Row(
        "",
        "retry_backoff",
        "It needs autoretry_for. Otherwise pass a countdown.",
        _is_set_without_autoretry,
    ),
    Row("", "timeout", "Use time_limit.", own_options.is_given),
    Row("", "isolated", "Use worker_max_tasks_per_child, or rewrite the task.", own_options.is_given),
    Row("", "on_end", "Use the hook after_return, or link and link_error.", own_options.is_given),
    Row("", "Request Strategy", "Use the task's hooks, such as on_failure.", _is_replaced),
    Row(
        "result_expires result_chord_expires result_failure_expires",
        hint="Set TENANTFAIR['RETENTION'], or results are kept forever.",
        is_used=_is_changed_without_retention,
    ),
    Row(
        "worker_max_memory_per_child worker_max_tasks_per_child",
        hint="With threads, pass --max-rss or --max-tasks.",
        is_used=_is_changed_in_threads,
    ),
    Row("worker_concurrency worker_pool worker_autoscaler", hint="Pass --pool and --concurrency."),
    Row("task_send_sent_event worker_send_task_events", hint="Use the admin and the metrics."),
    Row("worker_agent worker_consumer worker_timer", hint="Use the signal worker_ready."),
    Row("worker_direct", hint="Give each worker a --queue."),
    Row("worker_soft_shutdown_timeout", hint="Pass --drain-timeout."),
    Row("worker_log_datefmt worker_task_log_datefmt", hint="Set the format in LOGGING."),
    Row("beat_enable_remote_control", hint="Watch beat's process."),
)


def without_effect(app: Celery, tasks: Iterable[Task]) -> Iterator[tuple[str, str]]:
    """Yield what the project relies on in vain, each with its hint."""
    own = [task for task in tasks if not task.name.startswith("celery.")]
    for row in ROWS:
        if (is_used := row.is_used) is None:
            continue
        if not row.options:
            used = (name for name in row.settings.split() if is_used(app.conf, name))
            yield from ((f"Celery's {name}", row.hint) for name in used)
        # One is enough: a setting reaches every task, and one option may stand for others.
        for name, task in ((name, task) for task in own for name in row.options.split()):
            if is_used(task, name):
                yield f"The option {name}, as in {task.name},", row.hint
                break
