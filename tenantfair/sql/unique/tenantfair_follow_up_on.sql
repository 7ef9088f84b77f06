-- Goes through the absorbed enqueues p_ids. One whose key is free becomes a run, and one whose key's run is still to
-- start is deleted. Of those that wait for a run under way, one stays. Returns how many of the ids it has passed, and
-- the number of new runs. A recorded end (tenantfair_run_ended) is such an enqueue whose key is always free.
--
-- A call inserts runs of one tenant only, so that a locked count fails no other tenant's commit. It also stops after
-- a megabyte, so that large arguments don't make a tenant's turn long.
CREATE OR REPLACE FUNCTION tenantfair_follow_up_on(p_ids bigint[], OUT passed integer, OUT created integer)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    -- An open transaction may have taken a key that looks free. The enqueue then stays for a later call.
    SET lock_timeout = '1ms'
AS $tenantfair_follow_up_on$
DECLARE
    v_next    record;
    v_scope   text;
    v_run     jsonb;
    v_columns text;
    v_id      bigint;
    v_bytes   bigint := 0;
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'SELECT, INSERT, UPDATE'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    passed := cardinality(p_ids);
    created := 0;
    FOR v_next IN
        SELECT given.ordinal, absorbed.id, absorbed.scope_key, absorbed.serial_key, found.*
        FROM unnest(p_ids) WITH ORDINALITY AS given (id, ordinal)
        CROSS JOIN LATERAL (SELECT * FROM tenantfair_absorbed WHERE id = given.id LIMIT 1) AS absorbed
        LEFT JOIN LATERAL (
            SELECT
                holder.id AS holder,
                tenantfair_starts_afresh(holder.wake_at, holder.state) AND holder.moving_to IS NULL AS will_be_seen,
                CASE WHEN (holder.started_at < holder.expires_at) IS NOT TRUE THEN holder.expires_at END AS expires_at
            FROM tenantfair_run AS holder
            WHERE holder.unique_key = absorbed.unique_key
                AND holder.scope_key = absorbed.scope_key
                AND holder.task_path = absorbed.task_path
                AND holder.finished_at IS NULL
            LIMIT 1
        ) AS found ON true
        ORDER BY given.ordinal
    LOOP
        IF v_next.will_be_seen IS NULL AND (v_next.scope_key <> v_scope OR v_bytes > 1000000) THEN
            passed := v_next.ordinal - 1;
            RETURN;
        END IF;
        CONTINUE WHEN v_next.will_be_seen IS FALSE AND NOT tenantfair_is_covered(v_next.id);
        -- Another worker may have the earlier end of this key, and may commit later or not at all.
        CONTINUE WHEN v_next.id > (
            SELECT id FROM tenantfair_absorbed WHERE scope_key = v_next.scope_key AND serial_key >= v_next.serial_key
            ORDER BY serial_key, id LIMIT 1
        );
        BEGIN
            SELECT run INTO v_run FROM tenantfair_absorbed WHERE id = v_next.id FOR UPDATE SKIP LOCKED;
            CONTINUE WHEN NOT FOUND;
            IF v_next.will_be_seen IS NULL THEN
                -- Built from the enqueue's own columns, so that a new column needs no new version of this function.
                SELECT string_agg(quote_ident(name), ', ') INTO v_columns FROM jsonb_object_keys(v_run) AS name;
                EXECUTE 'INSERT INTO tenantfair_run (' || v_columns || ') SELECT ' || v_columns
                    || ' FROM pg_catalog.jsonb_populate_record(NULL::tenantfair_run, $1) ON CONFLICT DO NOTHING RETURNING id'
                INTO v_id USING v_run;
                CONTINUE WHEN v_id IS NULL;
                IF v_next.serial_key IS NOT NULL THEN
                    PERFORM tenantfair_keep_order(
                        v_next.scope_key, v_next.serial_key, (v_run ->> 'enqueued_at')::timestamptz, ARRAY[v_id]
                    );
                END IF;
                created := created + 1;
                v_bytes := v_bytes + octet_length(v_run::text);
                v_scope := v_next.scope_key;
            ELSIF v_next.will_be_seen AND v_next.expires_at < coalesce(v_run ->> 'expires_at', 'infinity')::timestamptz
                AND NOT tenantfair_is_covered(v_next.id)
            THEN
                CONTINUE WHEN NOT tenantfair_put_off_expiry(v_next.holder, (v_run ->> 'expires_at')::timestamptz);
            END IF;
            DELETE FROM tenantfair_absorbed WHERE id = v_next.id;
        EXCEPTION
            WHEN lock_not_available THEN NULL;
            -- The project's constraints or triggers refuse this run. Those behind it must still get theirs.
            WHEN integrity_constraint_violation OR data_exception OR raise_exception THEN
                RAISE WARNING 'row % of tenantfair_absorbed cannot become a run: SQLSTATE %', v_next.id, SQLSTATE;
        END;
    END LOOP;
END
$tenantfair_follow_up_on$;

-- Whether another row of the key makes this one needless. Of the rows that expire last, the first is kept.
CREATE OR REPLACE FUNCTION tenantfair_is_covered(p_absorbed bigint)
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_is_covered$
BEGIN
    RETURN EXISTS (
        SELECT FROM tenantfair_absorbed AS own
        JOIN tenantfair_absorbed AS other USING (scope_key, unique_key, task_path)
        WHERE own.id = p_absorbed
            AND (coalesce(other.run ->> 'expires_at', 'infinity')::timestamptz, own.id)
                > (coalesce(own.run ->> 'expires_at', 'infinity')::timestamptz, other.id)
    );
END
$tenantfair_is_covered$;

-- Makes a run that has neither started nor expired last until p_expires_at (null: for ever). False if it cannot be done.
CREATE OR REPLACE FUNCTION tenantfair_put_off_expiry(p_run bigint, p_expires_at timestamptz)
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_put_off_expiry$
BEGIN
    UPDATE tenantfair_run SET expires_at = p_expires_at
    WHERE id = (
        SELECT id FROM tenantfair_run
        WHERE id = p_run AND num_nonnulls(started_at, finished_at, moving_to) = 0
            AND expires_at > clock_timestamp() AND expires_at < coalesce(p_expires_at, 'infinity')
        FOR NO KEY UPDATE SKIP LOCKED
    );
    RETURN FOUND;
END
$tenantfair_put_off_expiry$;
