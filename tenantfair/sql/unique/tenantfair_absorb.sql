-- Makes sure that a start follows the commit of an enqueue that an unstarted run has absorbed (decision 0037).
--
-- The enqueue writes a row of tenantfair_absorbed and locks nothing. The row becomes visible together with the caller's
-- own writes, so a start that can see the row sees those too, and deletes it. A row that is left when its key is free
-- has been missed, and a worker turns it into a run.
--
-- An enqueue does not expire with the run that has absorbed it. That run's expiry is put off to the enqueue's, or, if
-- it is too late for that, the row stays.
--
-- The functions of this folder run as the owner. tenantfair_fold explains why they call polymorphic functions by their
-- schema.

-- Records debounced enqueues, and absorbed ones unless their key belongs to a run that is under way. Of a
-- transaction's enqueues of one key, the first of those that expire last is kept.
CREATE OR REPLACE FUNCTION tenantfair_absorb(p_runs jsonb)
    RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_absorb$
DECLARE
    -- current_user is the owner here.
    c_caller CONSTANT name := coalesce(nullif(current_setting('role'), 'none')::name, session_user);
BEGIN
    IF NOT has_table_privilege(c_caller, 'tenantfair_run'::regclass::oid, 'INSERT'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    INSERT INTO tenantfair_absorbed AS earlier (scope_key, unique_key, task_path, run, keyless_run)
    SELECT coalesce(given.tenant_id, ''), given.unique_key, given.task_path, given.run, (
        SELECT own.id FROM tenantfair_run AS own
        WHERE own.debounce_key = given.debounce_key
            AND own.scope_key = coalesce(given.tenant_id, '')
            AND own.task_path = given.task_path
            AND own.finished_at IS NULL
            AND own.unique_key IS NULL
        LIMIT 1
    )
    FROM (
        SELECT DISTINCT ON (tenant_id, unique_key, task_path) *
        FROM jsonb_array_elements(p_runs) WITH ORDINALITY AS element (run, ordinal)
        CROSS JOIN jsonb_to_record(element.run)
            AS field (tenant_id text, unique_key text, debounce_key text, task_path text, expires_at timestamptz)
        ORDER BY tenant_id, unique_key, task_path, expires_at DESC NULLS FIRST, ordinal
    ) AS given
    WHERE given.debounce_key IS NOT NULL OR (
        SELECT tenantfair_starts_afresh(holder.wake_at, holder.state) OR (holder.started_at >= holder.expires_at) IS TRUE
        FROM tenantfair_run AS holder
        WHERE holder.unique_key = given.unique_key
            AND holder.scope_key = coalesce(given.tenant_id, '')
            AND holder.task_path = given.task_path
            AND holder.finished_at IS NULL
    ) IS NOT FALSE
    ORDER BY given.ordinal
    ON CONFLICT (scope_key, unique_key, task_path, xid) DO UPDATE
    SET run = excluded.run, keyless_run = excluded.keyless_run
    WHERE excluded.keyless_run IS DISTINCT FROM earlier.keyless_run
        OR (earlier.run ->> 'expires_at')::timestamptz < coalesce(excluded.run ->> 'expires_at', 'infinity')::timestamptz;
END
$tenantfair_absorb$;

-- Whether the run's next start is still to come, and will not resume from saved state.
CREATE OR REPLACE FUNCTION tenantfair_starts_afresh(p_wake_at timestamptz, p_state jsonb)
    RETURNS boolean
    LANGUAGE sql
    IMMUTABLE
AS $tenantfair_starts_afresh$
    SELECT p_wake_at IS NOT NULL AND p_state IS NULL
$tenantfair_starts_afresh$;
