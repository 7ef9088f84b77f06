-- Takes the lock that serialises the claims of a domain, and returns the policy, or why the call is refused.
--
-- Both waits together last at most lock_timeout. Each has an exception block of its own and is entered only after
-- an attempt without waiting: a row locked in a subtransaction would cost every claim a multixact.

CREATE OR REPLACE FUNCTION tenantfair_lock_policy(
    OUT policy tenantfair_policy, OUT version tid, OUT phase text, OUT refusal text
)
    LANGUAGE plpgsql
AS $tenantfair_lock_policy$
DECLARE
    c_lock CONSTANT bigint := 8386095534873608192 | 'tenantfair_policy'::regclass::oid::bigint;
    v_found   record;
    v_timeout text;
    v_began   timestamptz;
BEGIN
    IF current_setting('transaction_read_only')::boolean THEN
        SELECT 'transaction_mode', 'read_only_transaction' INTO phase, refusal;
        RETURN;
    ELSIF current_setting('transaction_isolation') <> 'read committed' THEN
        SELECT 'transaction_mode', 'unsupported_isolation' INTO phase, refusal;
        RETURN;
    ELSIF pg_current_xact_id_if_assigned() IS NOT NULL THEN
        -- The caller's own enqueues and finishes must be on the ring first.
        PERFORM tenantfair_fold();
    END IF;

    -- An advisory lock is granted in FIFO order; the lock on a row that is updated all the time is not.
    IF NOT pg_try_advisory_xact_lock(c_lock) THEN
        v_began := clock_timestamp();
        BEGIN
            -- step: wait_for_claims
            PERFORM pg_advisory_xact_lock(c_lock);
        EXCEPTION WHEN lock_not_available THEN
            SELECT 'policy_cursor', 'lock_contention' INTO phase, refusal;
            RETURN;
        END;
    END IF;

    -- step: lock_policy
    -- The index is read backwards: behind an old snapshot, dead versions pile up before the newest.
    SELECT stored AS policy, stored.ctid AS version INTO v_found FROM tenantfair_policy AS stored
    WHERE stored.id >= 1 ORDER BY stored.id DESC LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        v_timeout := current_setting('lock_timeout');
        BEGIN
            PERFORM set_config('lock_timeout', greatest(1, extract(
                milliseconds FROM v_timeout::interval - coalesce(clock_timestamp() - v_began, '0')
            )::integer) || 'ms', true);
            -- step: wait_for_policy
            SELECT stored AS policy, stored.ctid AS version INTO v_found FROM tenantfair_policy AS stored
            WHERE stored.id >= 1 ORDER BY stored.id DESC LIMIT 1 FOR NO KEY UPDATE;
            PERFORM set_config('lock_timeout', v_timeout, true);
        EXCEPTION WHEN lock_not_available THEN
            SELECT 'policy_cursor', 'lock_contention' INTO phase, refusal;
            RETURN;
        END;
    END IF;

    policy := v_found.policy;
    version := v_found.version;
    IF (policy.admission_mode = 'tenant_fair' AND policy.max_active IS NOT NULL) IS NOT TRUE THEN
        phase := 'policy_readiness';
        refusal := CASE
            WHEN version IS NULL OR policy.admission_mode = 'tenant_fair' THEN 'malformed_policy'
            WHEN policy.initialized_at IS NULL THEN 'not_initialized'
            ELSE 'inactive_engine'
        END;
    END IF;
END
$tenantfair_lock_policy$;
