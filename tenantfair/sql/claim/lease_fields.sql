-- The fields of a lease or a poisoned run, for both engines. Any column of `run` can be named here.
(run).run_id,
(run).claim_token,
(run).claimed_at,
(run).claim_attempts AS attempt,
(run).checkpoint_seq,
(run).tenant_id,
(run).task_path,
(run).failures,
(run).retry_limit,
(run).claim_abandons AS abandons,
(run).queue_name,
(run).backend,
(run).enqueued_at,
(run).started_at,
(run).priority,
(run).tick,
((run).started_at >= (run).expires_at) IS TRUE AS is_late,
(run).batch_id,
(run).key_held_since,
(run).timeout,
CASE WHEN (run).wait_until <= (run).claimed_at
    -- The time is _TIMED_OUT of runs/actions/single.py.
    THEN (run).wait_until = '1970-01-01 00:00:00.000001+00'
        OR pg_column_size((run).pending_signals) <= 32 AND (run).pending_signals = '[]'
    ELSE false
END AS has_waited_out,
{{ fitting_payloads }},
(run).poisoned_at,
(run).poison_reason
