"""The settings and options of Celery that no check reports. A `*` stands for the rest of a name."""

from tenantfair.contrib.celery.support import Row

HONOURED = (
    # By the worker
    Row(
        "accept_content imports include task_acks_late task_retry_on_worker_lost task_soft_time_limit"
        " task_time_limit task_default_priority worker_disable_rate_limits worker_log_format"
        " worker_task_log_format worker_redirect_stdouts worker_redirect_stdouts_level",
        "acks_late retry_on_worker_lost soft_time_limit time_limit priority expires throws",
    ),
    # By Celery's own code, which still sends and traces tasks, and runs beat
    Row(
        "enable_utc timezone security_* broker_url broker_read_url broker_write_url broker_transport"
        " broker_pool_limit broker_pool_acquire_timeout beat_cron_starting_deadline beat_max_loop_interval"
        " beat_schedule beat_schedule_filename beat_scheduler beat_sync_every"
        " task_allow_error_cb_on_chord_header task_always_eager task_annotations task_compression"
        " task_create_missing_queues task_create_missing_queue_exchange_type task_default_exchange"
        " task_default_exchange_type task_default_queue task_default_routing_key task_eager_propagates"
        " task_ignore_result task_inherit_parent_priority task_queues task_remote_tracebacks"
        " task_repr_maxlevels task_routes task_serializer task_store_eager_result"
        " task_store_errors_even_if_ignored task_track_started",
        "name typing abstract backend queue exchange routing_key serializer compression ignore_result"
        " store_eager_result store_errors_even_if_ignored track_started trail resultrepr_maxsize max_retries"
        " default_retry_delay autoretry_for dont_autoretry_for retry_kwargs retry_backoff_max"
        " retry_jitter override_max_retries",
    ),
    # By the result backend that they are meant for
    Row(
        "result_accept_content result_backend result_backend_always_retry result_backend_max_retries"
        " result_backend_base_sleep_between_retries_ms result_backend_max_sleep_between_retries_ms"
        " result_backend_transport_options result_cache_max result_chord_join_timeout"
        " result_chord_retry_interval result_compression result_extended result_serializer arangodb_*"
        " azureblockblob_* cache_* cassandra_* cosmosdbsql_* couchbase_* database_* elasticsearch_* gcs_*"
        " mongodb_* redis_* s3_*",
    ),
)

# They tune a broker, or parts of Celery's worker that nothing here corresponds to.
MEANINGLESS = Row(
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
)
