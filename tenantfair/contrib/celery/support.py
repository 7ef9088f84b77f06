"""Says what becomes of each of Celery's settings, and of each option of a task.

The system checks and the manual's reference both come from this table. A test compares it with the installed
Celery, so that a new option cannot go unnoticed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, Literal, NamedTuple

from celery import Celery, Task
from celery.app.defaults import DEFAULTS

from tenantfair.conf import get_settings
from tenantfair.contrib.celery import batches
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


def _is_replaced(task: Task, name: str) -> bool:
    return getattr(task, name) != getattr(Task, name) and not batches.is_batched(task)


class Row(NamedTuple):
    """Names that fare alike, separated by spaces. A `*` stands for the rest of a name."""

    kind: Literal["honoured", "reported", "meaningless"]
    settings: str = ""
    options: str = ""
    hint: str = ""
    # Whether to report a name. It is given each task if the row has options, and else the configuration.
    # None if the row has a check of its own.
    is_used: Callable[[Any, str], bool] | None = _is_changed


ROWS: Final = (
    # By the worker
    Row(
        "honoured",
        "accept_content imports include task_acks_late task_retry_on_worker_lost task_soft_time_limit"
        " task_time_limit task_default_priority worker_disable_rate_limits worker_log_format"
        " worker_task_log_format worker_redirect_stdouts worker_redirect_stdouts_level",
        "acks_late retry_on_worker_lost soft_time_limit time_limit priority expires throws",
    ),
    # By Celery's own code, which still sends and traces tasks, and runs beat
    Row(
        "honoured",
        "enable_utc timezone security_* broker_url broker_read_url broker_write_url broker_transport"
        " broker_pool_limit broker_pool_acquire_timeout beat_cron_starting_deadline beat_max_loop_interval"
        " beat_schedule beat_schedule_filename beat_scheduler beat_sync_every"
        " task_allow_error_cb_on_chord_header task_always_eager task_annotations task_compression"
        " task_create_missing_queues task_create_missing_queue_exchange_type task_default_exchange"
        " task_default_exchange_type task_default_queue task_default_routing_key task_eager_propagates"
        " task_ignore_result task_inherit_parent_priority task_queues task_remote_tracebacks"
        " task_repr_maxlevels task_routes task_serializer task_store_eager_result"
        " task_store_errors_even_if_ignored task_track_started worker_deduplicate_successful_tasks",
        "name typing abstract backend queue exchange routing_key serializer compression ignore_result"
        " store_eager_result store_errors_even_if_ignored track_started trail resultrepr_maxsize max_retries"
        " default_retry_delay autoretry_for dont_autoretry_for retry_kwargs retry_backoff retry_backoff_max"
        " retry_jitter override_max_retries",
    ),
    # By the result backend that they are meant for
    Row(
        "honoured",
        "result_accept_content result_backend result_backend_always_retry result_backend_max_retries"
        " result_backend_base_sleep_between_retries_ms result_backend_max_sleep_between_retries_ms"
        " result_backend_transport_options result_cache_max result_chord_join_timeout"
        " result_chord_retry_interval result_compression result_extended result_serializer arangodb_*"
        " azureblockblob_* cache_* cassandra_* cosmosdbsql_* couchbase_* database_* elasticsearch_* gcs_*"
        " mongodb_* redis_* s3_*",
    ),
    Row("reported", "task_default_rate_limit", "rate_limit", "Give the task's queue that rate.", None),
    Row("reported", "task_protocol", hint="It must be 2.", is_used=None),
    Row(
        "reported",
        "task_reject_on_worker_lost",
        "reject_on_worker_lost",
        "With acks_late, a dead worker's task starts again. Make it safe to repeat.",
        _is_off_with_acks_late,
    ),
    Row(
        "reported",
        "task_acks_on_failure_or_timeout task_acks_on_failure task_acks_on_timeout",
        "acks_on_failure_or_timeout acks_on_failure acks_on_timeout",
        "A failure or a hard time limit is final. Call retry(), also at a soft limit.",
        _is_off_with_acks_late,
    ),
    Row("reported", "", "Request Strategy", "Use the task's hooks, such as on_failure.", _is_replaced),
    Row(
        "reported",
        "result_expires result_chord_expires result_failure_expires",
        hint="Set TENANTFAIR['RETENTION'], or results are kept forever.",
        is_used=_is_changed_without_retention,
    ),
    Row(
        "reported",
        "worker_max_memory_per_child worker_max_tasks_per_child",
        hint="With threads, pass --max-rss or --max-tasks.",
        is_used=_is_changed_in_threads,
    ),
    Row(
        "reported", "worker_concurrency worker_pool worker_autoscaler", hint="Pass --pool and --concurrency."
    ),
    Row("reported", "task_send_sent_event worker_send_task_events", hint="Use the admin and the metrics."),
    Row("reported", "worker_agent worker_consumer worker_timer", hint="Use the signal worker_ready."),
    Row("reported", "worker_direct", hint="Give each worker a --queue."),
    Row("reported", "worker_soft_shutdown_timeout", hint="Pass --drain-timeout."),
    Row("reported", "worker_log_datefmt worker_task_log_datefmt", hint="Set the format in LOGGING."),
    Row("reported", "beat_enable_remote_control", hint="Watch beat's process."),
    # They tune a broker, or parts of Celery's worker that nothing here corresponds to.
    Row(
        "meaningless",
        "control_* event_* broker_connection_* broker_heartbeat* broker_channel_error_retry"
        " broker_failover_strategy broker_host broker_login_method broker_native_delayed_delivery_queue_type"
        " broker_password broker_port broker_transport_options broker_use_ssl broker_user broker_vhost"
        " beat_remote_control_max_tick_age result_exchange* result_persistent task_create_missing_queue_type"
        " task_default_delivery_mode task_default_queue_type task_publish_retry* task_queue_max_priority"
        " worker_cancel_long_running_tasks_on_connection_loss worker_detect_quorum_queues"
        " worker_disable_prefetch worker_enable_prefetch_count_reduction worker_enable_remote_control"
        " worker_enable_soft_shutdown_on_idle worker_eta_task_limit worker_hijack_root_logger"
        " worker_log_color worker_lost_wait worker_pool_putlocks worker_pool_restarts"
        " worker_pool_start_method worker_prefetch_multiplier worker_proc_alive_timeout worker_state_db"
        " worker_timer_precision",
        "delivery_mode immediate mandatory send_events",
    ),
)


def without_effect(app: Celery, tasks: Iterable[Task]) -> Iterator[tuple[str, str]]:
    """Yield what the project relies on in vain, each with its hint."""
    own = [task for task in tasks if not task.name.startswith("celery.")]
    for row in ROWS:
        if row.kind != "reported" or (is_used := row.is_used) is None:
            continue
        if not row.options:
            used = (name for name in row.settings.split() if is_used(app.conf, name))
            yield from ((f"Celery's {name}", row.hint) for name in used)
        # One is enough: a setting reaches every task, and one option may stand for others.
        for name, task in ((name, task) for task in own for name in row.options.split()):
            if is_used(task, name):
                yield f"The option {name}, as in {task.name},", row.hint
                break
