-- Makes sure that a start follows the commit of an enqueue that an unstarted run has absorbed (decision 0037).
--
-- The enqueue writes a row of tenantfair_absorbed and locks nothing. The row becomes visible together with the caller's
-- own writes, so a start that can see the row sees those too, and deletes it. A row that is left when its key is free
-- has been missed, and a worker turns it into a run.
--
-- An enqueue does not expire with the run that has absorbed it. That run's expiry is put off to the enqueue's, or, if
-- it is too late for that, the row stays.
--
-- These functions run as the owner. tenantfair_fold explains why they call polymorphic functions by their schema.

-- Whether the run's next start is still to come, and will not resume from saved state.
CREATE OR REPLACE FUNCTION tenantfair_starts_afresh(p_wake_at timestamptz, p_state jsonb)
    RETURNS boolean
    LANGUAGE sql
    IMMUTABLE
AS $tenantfair_starts_afresh$
    SELECT p_wake_at IS NOT NULL AND p_state IS NULL
$tenantfair_starts_afresh$;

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
        FROM jsonb_array_elements(p_runs) WITH ORDINALITY AS element (run, place)
        CROSS JOIN jsonb_to_record(element.run)
            AS field (tenant_id text, unique_key text, debounce_key text, task_path text, expires_at timestamptz)
        ORDER BY tenant_id, unique_key, task_path, expires_at DESC NULLS FIRST, place
    ) AS given
    WHERE given.debounce_key IS NOT NULL OR (
        SELECT tenantfair_starts_afresh(holder.wake_at, holder.state) OR (holder.started_at >= holder.expires_at) IS TRUE
        FROM tenantfair_run AS holder
        WHERE holder.unique_key = given.unique_key
            AND holder.scope_key = coalesce(given.tenant_id, '')
            AND holder.task_path = given.task_path
            AND holder.finished_at IS NULL
    ) IS NOT FALSE
    ORDER BY given.place
    ON CONFLICT (scope_key, unique_key, task_path, xid) DO UPDATE
    SET run = excluded.run, keyless_run = excluded.keyless_run
    WHERE excluded.keyless_run IS DISTINCT FROM earlier.keyless_run
        OR (earlier.run ->> 'expires_at')::timestamptz < coalesce(excluded.run ->> 'expires_at', 'infinity')::timestamptz;
END
$tenantfair_absorb$;

-- Deletes the committed enqueues that need no run of their own any more.
CREATE OR REPLACE FUNCTION tenantfair_forget_absorbed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_forget_absorbed$
DECLARE
    v_expires_at timestamptz;
BEGIN
    IF TG_RELID NOT IN ('tenantfair_run'::regclass::oid, 'tenantfair_partition'::regclass::oid) THEN
        RAISE EXCEPTION '% fires for tenantfair_run and tenantfair_partition alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF TG_OP = 'TRUNCATE' THEN
        TRUNCATE tenantfair_absorbed;
    ELSIF TG_RELID = 'tenantfair_partition'::regclass::oid THEN
        DELETE FROM tenantfair_absorbed WHERE scope_key = OLD.scope_key;
    -- The run was claimed too late and is not called. Or it moves, and may expire on the target.
    ELSIF TG_OP = 'UPDATE' AND OLD.expires_at <= coalesce(
        OLD.started_at, NEW.started_at, CASE WHEN NEW.moving_to IS NOT NULL THEN timestamptz 'infinity' END
    ) THEN
        NULL;
    -- Deleting or cancelling a run withdraws the enqueues that it has absorbed so far.
    ELSIF TG_OP = 'DELETE' OR NEW.status = 'cancelled' OR tenantfair_starts_afresh(OLD.wake_at, OLD.state) THEN
        WITH seen AS (
            DELETE FROM tenantfair_absorbed WHERE id = ANY (ARRAY (
                SELECT id FROM tenantfair_absorbed
                WHERE scope_key = OLD.scope_key AND unique_key = OLD.unique_key AND task_path = OLD.task_path
                -- All claims of the domain wait for this one. What it leaves costs a needless run.
                LIMIT CASE WHEN NEW.claim_token IS NOT NULL THEN 1000 END
                FOR UPDATE SKIP LOCKED
            ))
            RETURNING coalesce(run ->> 'expires_at', 'infinity')::timestamptz AS expires_at
        )
        SELECT max(expires_at) INTO v_expires_at FROM seen;
        -- A first claim may be given back, and the run can then still expire.
        IF NEW.claim_token IS NOT NULL AND OLD.started_at IS NULL AND v_expires_at > NEW.expires_at THEN
            UPDATE tenantfair_run SET expires_at = nullif(v_expires_at, 'infinity') WHERE id = NEW.id;
        END IF;
    END IF;
    RETURN NULL;
END
$tenantfair_forget_absorbed$;

-- A run that a move has frozen is left out, because its copy on the target may have started.
CREATE OR REPLACE TRIGGER tenantfair_keyed_run_changed
    AFTER UPDATE OF claim_token, moving_to OR DELETE ON tenantfair_run
    FOR EACH ROW
    WHEN (OLD.unique_key IS NOT NULL AND OLD.finished_at IS NULL AND OLD.moving_to IS NULL)
    EXECUTE FUNCTION tenantfair_forget_absorbed();

CREATE OR REPLACE TRIGGER tenantfair_run_truncated
    AFTER TRUNCATE ON tenantfair_run
    FOR EACH STATEMENT
    EXECUTE FUNCTION tenantfair_forget_absorbed();

CREATE OR REPLACE TRIGGER tenantfair_partition_deleted
    AFTER DELETE ON tenantfair_partition
    FOR EACH ROW
    EXECUTE FUNCTION tenantfair_forget_absorbed();

CREATE OR REPLACE FUNCTION tenantfair_last_absorbed()
    RETURNS bigint
    LANGUAGE sql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_last_absorbed$
    SELECT max(id) FROM tenantfair_absorbed
$tenantfair_last_absorbed$;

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

-- Goes through the next enqueues after the id p_after. One whose key is free becomes a run, and one whose key's run is
-- still to start is deleted. Of those that wait for a run under way, one stays. Returns the last id that it has passed,
-- or null at the end, and the number of new runs.
--
-- A call inserts runs of one tenant only, so that a locked count fails no other tenant's commit.
CREATE OR REPLACE FUNCTION tenantfair_follow_up(p_after bigint, OUT passed bigint, OUT created integer)
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    -- An open transaction may have taken a key that looks free. The enqueue then stays for a later call.
    SET lock_timeout = '1ms'
AS $tenantfair_follow_up$
DECLARE
    v_next    record;
    v_scope   text;
    v_run     jsonb;
    v_columns text;
    v_count   integer;
BEGIN
    created := 0;
    FOR v_next IN
        SELECT absorbed.id, absorbed.scope_key, found.*
        FROM tenantfair_absorbed AS absorbed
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
        WHERE absorbed.id > p_after
        ORDER BY absorbed.id
        LIMIT 200
    LOOP
        EXIT WHEN v_next.will_be_seen IS NULL AND v_next.scope_key <> v_scope;
        passed := v_next.id;
        CONTINUE WHEN v_next.will_be_seen IS FALSE AND NOT tenantfair_is_covered(v_next.id);
        BEGIN
            SELECT run INTO v_run FROM tenantfair_absorbed WHERE id = v_next.id FOR UPDATE SKIP LOCKED;
            CONTINUE WHEN NOT FOUND;
            IF v_next.will_be_seen IS NULL THEN
                -- Built from the enqueue's own columns, so that a new column needs no new version of this function.
                SELECT string_agg(quote_ident(name), ', ') INTO v_columns FROM jsonb_object_keys(v_run) AS name;
                EXECUTE 'INSERT INTO tenantfair_run (' || v_columns || ') SELECT ' || v_columns
                    || ' FROM pg_catalog.jsonb_populate_record(NULL::tenantfair_run, $1) ON CONFLICT DO NOTHING'
                USING v_run;
                GET DIAGNOSTICS v_count = ROW_COUNT;
                CONTINUE WHEN v_count = 0;
                created := created + 1;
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
$tenantfair_follow_up$;
