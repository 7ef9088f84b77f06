-- Returns whether `p_added` more runs keep a scope within `p_most` beside those of open transactions, and if so marks them.
-- It waits for no transaction (internals/counting.md).
--
-- A mark is a shared advisory lock (scope, this transaction's runs so far), so a commit or any rollback ends it.
-- (scope, 0) is a mutex for the length of this call. (scope, -1) says that a mark is too large to be ignored.
-- Any other mark comes with the mark 1, so those two locks tell whether there are marks at all.
CREATE OR REPLACE FUNCTION tenantfair_mark_backlog(p_scope_key text, p_added integer, p_most bigint)
    RETURNS boolean
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET lock_timeout = 0
    SET client_min_messages = error
AS $tenantfair_mark_backlog$
DECLARE
    c_key   CONSTANT integer := hashtext('tenantfair_run'::regclass::oid::text || p_scope_key) & 2147483647;
    c_taken CONSTANT text[] := coalesce(nullif(current_setting('tenantfair.backlog_marks', true), ''), '{}');
    v_own    bigint;
    v_mark   bigint;
    v_count  bigint;
    v_open   bigint := 0;
    v_before bigint;
    v_is_large  boolean;
    v_is_alone  boolean;
    v_must_look boolean;
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'INSERT'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    -- That is a transaction's usual share of the lock table. The caller has compared the committed runs.
    IF pg_catalog.cardinality(c_taken) >= 64 THEN
        RETURN true;
    END IF;
    v_own := tenantfair_own_delta(p_scope_key) + p_added;
    IF v_own <= 0 THEN
        RETURN true;
    END IF;
    v_mark := least(v_own, 2147483647);
    IF pg_catalog.cardinality(c_taken) >= 16 AND v_mark >= 8 THEN
        -- Rounded down to three binary digits, so that a loop takes few locks.
        v_mark := v_mark & -(1 << (length(ltrim(v_mark::bit(32)::text, '0')) - 3))::bigint;
    END IF;
    -- The other marks of all sessions together fit into the upper half of the quota.
    v_is_large := v_own * 2 * current_setting('max_connections')::bigint > p_most;
    BEGIN
        PERFORM pg_advisory_lock(c_key, 0);
        -- Reading pg_locks takes as long as the server has locks, and holds up all sessions that want one.
        v_must_look := CASE WHEN pg_try_advisory_lock(c_key, -1) THEN NOT pg_advisory_unlock(c_key, -1) ELSE true END;
        v_is_alone := CASE WHEN v_must_look THEN false WHEN pg_try_advisory_lock(c_key, 1) THEN pg_advisory_unlock(c_key, 1) ELSE false END;
        v_must_look := v_must_look OR v_is_large AND NOT v_is_alone;
        LOOP
            -- Marks first, so that no commit is missed. If one was counted twice, the next round finds fewer.
            IF v_must_look THEN
                SELECT coalesce(sum(runs), 0) INTO v_open FROM (
                    SELECT max(objid::bigint) AS runs FROM pg_locks
                    WHERE locktype = 'advisory' AND classid = c_key::oid AND objsubid = 2 AND objid::bigint < 2147483648
                        AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
                        AND pid IS DISTINCT FROM pg_backend_pid()
                        -- A transaction loses its number as it becomes visible, and its locks a moment later.
                        AND virtualtransaction NOT LIKE '%/0'
                    GROUP BY virtualtransaction
                ) AS marks;
            END IF;
            v_count := coalesce((SELECT unfinished_count FROM tenantfair_schedule WHERE scope_key = p_scope_key), 0);
            EXIT WHEN CASE
                WHEN v_must_look THEN v_count + v_open + v_own <= p_most OR v_open = v_before
                ELSE v_is_alone OR v_count * 2 <= p_most
            END;
            v_before := CASE WHEN v_must_look THEN v_open END;
            v_must_look := true;
        END LOOP;
        IF v_count + v_open + v_own <= p_most THEN
            PERFORM tenantfair_take_mark(c_key, v_mark::integer),
                CASE WHEN v_is_large THEN tenantfair_take_mark(c_key, -1) WHEN v_mark > 1 THEN tenantfair_take_mark(c_key, 1) END;
        END IF;
        PERFORM pg_advisory_unlock(c_key, 0);
    EXCEPTION WHEN OTHERS OR query_canceled THEN
        PERFORM pg_advisory_unlock(c_key, 0), pg_advisory_unlock(c_key, 1), pg_advisory_unlock(c_key, -1);
        RAISE;
    END;
    RETURN v_count + v_open + v_own <= p_most;
END
$tenantfair_mark_backlog$;

-- Takes one of those locks, and lists it for the rest of the transaction.
CREATE OR REPLACE FUNCTION tenantfair_take_mark(p_key integer, p_mark integer)
    RETURNS text
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_take_mark$
DECLARE
    c_taken CONSTANT text[] := coalesce(nullif(current_setting('tenantfair.backlog_marks', true), ''), '{}');
    c_name  CONSTANT text := p_key::text || ':' || p_mark::text;
BEGIN
    PERFORM pg_advisory_xact_lock_shared(p_key, p_mark);
    RETURN CASE WHEN c_name <> ALL (c_taken) THEN
        set_config('tenantfair.backlog_marks', pg_catalog.array_append(c_taken, c_name)::text, true)
    END;
END
$tenantfair_take_mark$;

-- Marks a run that the calling statement has just inserted, or undoes that statement. A quota of null does nothing.
CREATE OR REPLACE FUNCTION tenantfair_mark_inserted(p_scope_key text, p_quota integer)
    RETURNS void
    LANGUAGE plpgsql
    STRICT
    SET search_path FROM CURRENT
AS $tenantfair_mark_inserted$
BEGIN
    IF NOT tenantfair_mark_backlog(p_scope_key, 1, p_quota::bigint) THEN
        RAISE EXCEPTION 'open transactions have filled the quota' USING ERRCODE = 'check_violation', CONSTRAINT = 'tenantfair_quota';
    END IF;
END
$tenantfair_mark_inserted$;
