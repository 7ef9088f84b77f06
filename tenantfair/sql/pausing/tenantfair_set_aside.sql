-- A due run of a paused task is set aside: its due time moves to `paused_due_at`, and it is scheduled for an instant in
-- the year 9000 that stands for its task. So the claim needs no rule for it, and the index of due times finds a task's
-- runs. A run is aside for exactly as long as it has that time, so any write of `wake_at` ends it.

-- Takes back the lease that the calling statement has granted, sets the run aside and returns true. No other
-- transaction sees the lease, so no attempt can be lost. A run that is past its expiry is left to its worker.
CREATE OR REPLACE FUNCTION tenantfair_set_aside(p_run_id uuid, p_due_at timestamptz, p_work_class text)
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_set_aside$
DECLARE
    v_scope text;
    v_queue text;
BEGIN
    UPDATE tenantfair_run
    SET
        wake_at = tenantfair_aside_at(task_path),
        paused_due_at = p_due_at,
        claim_token = NULL,
        claimed_at = NULL,
        claimed_by = NULL,
        tenant_admitted_at = NULL,
        claim_attempts = claim_attempts - 1,
        worker_ids = worker_ids - -1,
        started_at = CASE WHEN jsonb_array_length(worker_ids) > 1 THEN started_at END,
        last_attempted_at = CASE WHEN jsonb_array_length(worker_ids) > 1 THEN last_attempted_at END
    WHERE run_id = p_run_id AND claim_token IS NOT NULL AND (started_at >= expires_at) IS NOT TRUE
        -- The caller's snapshot is from before it had locked the policy.
        AND tenantfair_paused_tasks() ? task_path
    RETURNING scope_key, queue_name INTO v_scope, v_queue;
    -- The other classes were admitted, and charged, by an earlier claim.
    IF FOUND AND p_work_class = 'queued_ready' THEN
        PERFORM tenantfair_refund(v_scope, v_queue);
    END IF;
    RETURN v_scope IS NOT NULL;
END
$tenantfair_set_aside$;

-- The instant that stands for a task. It is the same on every database, because a move copies the time.
CREATE OR REPLACE FUNCTION tenantfair_aside_at(p_task text)
    RETURNS timestamptz
    LANGUAGE sql
    STABLE
AS $tenantfair_aside_at$
    SELECT timestamptz '9000-01-02 00:00+00' + interval '1 microsecond'
        * ('x' || left(encode(sha256(convert_to(p_task, 'UTF8')), 'hex'), 11))::bit(44)::bigint
$tenantfair_aside_at$;

-- The tasks that are paused. The FIFO engine has no pauses.
CREATE OR REPLACE FUNCTION tenantfair_paused_tasks()
    RETURNS jsonb
    LANGUAGE sql
    STABLE
AS $tenantfair_paused_tasks$
    SELECT coalesce((SELECT paused_tasks FROM tenantfair_policy WHERE id = 1 AND admission_mode = 'tenant_fair'), '[]')
$tenantfair_paused_tasks$;

-- Gives back the tokens that the calling claim has charged to a tenant and to its group. The claim holds both rows.
CREATE OR REPLACE FUNCTION tenantfair_refund(p_scope text, p_queue text)
    RETURNS void
    LANGUAGE plpgsql
AS $tenantfair_refund$
DECLARE
    c_policy  CONSTANT tenantfair_policy := (SELECT policy FROM tenantfair_policy AS policy WHERE id = 1);
    c_default CONSTANT bigint := c_policy.rate_micros;
    c_parent  CONSTANT text := (SELECT group_key FROM tenantfair_partition WHERE scope_key = p_scope);
BEGIN
    -- The default rate applies to a parent's own runs only.
    UPDATE tenantfair_partition
    SET bucket_empty_at = bucket_empty_at - coalesce(rate_micros, c_default) * interval '1 microsecond'
    WHERE scope_key = ANY (ARRAY[p_scope, c_parent])
        AND (rate_micros IS NOT NULL OR scope_key = p_scope AND c_default IS NOT NULL);
    UPDATE tenantfair_partition AS part
    SET queue_buckets = tenantfair_spend_in_queues(part, c_policy, '-infinity', jsonb_build_object(p_queue, -1))
    WHERE scope_key = p_scope AND c_policy.queue_rates ? p_queue AND queue_buckets ? p_queue;
END
$tenantfair_refund$;
