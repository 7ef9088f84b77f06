-- Written by `make sql`; do not edit.

CREATE OR REPLACE FUNCTION tenantfair_absorbed_ids(p_known text[])
    RETURNS TABLE (tenant text, ids bigint[])
    LANGUAGE plpgsql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_absorbed_ids$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'SELECT'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    tenant := (SELECT scope_key FROM tenantfair_absorbed ORDER BY scope_key LIMIT 1);
    WHILE tenant IS NOT NULL LOOP
        IF tenant <> ALL (p_known) THEN
            -- The fence keeps the planner from reading all tenants' rows in the order of their ids.
            ids := ARRAY (SELECT id FROM (SELECT id FROM tenantfair_absorbed WHERE scope_key = tenant OFFSET 0) AS own ORDER BY id);
            RETURN NEXT;
        END IF;
        tenant := (SELECT scope_key FROM tenantfair_absorbed WHERE scope_key > tenant ORDER BY scope_key LIMIT 1);
    END LOOP;
END
$tenantfair_absorbed_ids$;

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
        SELECT given.place, absorbed.id, absorbed.scope_key, absorbed.serial_key, found.*
        FROM unnest(p_ids) WITH ORDINALITY AS given (id, place)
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
        ORDER BY given.place
    LOOP
        IF v_next.will_be_seen IS NULL AND (v_next.scope_key <> v_scope OR v_bytes > 1000000) THEN
            passed := v_next.place - 1;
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

CREATE OR REPLACE FUNCTION tenantfair_is_repeated_pause(p_field text, p_old jsonb, p_new jsonb)
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
    SET search_path FROM CURRENT
AS $tenantfair_is_repeated_pause$
DECLARE
    c_actor CONSTANT text := tenantfair_actor();
    c_old   CONSTANT jsonb := p_old -> 'queue_pause_ends'::text;
    c_new   CONSTANT jsonb := p_new -> 'queue_pause_ends'::text;
    v_queues text[];
BEGIN
    IF p_field NOT IN ('paused_queues', 'queue_pause_ends') OR c_actor NOT IN ('a task', 'timer') OR c_old = c_new THEN
        RETURN false;
    END IF;
    v_queues := ARRAY (SELECT name FROM jsonb_object_keys(c_old || c_new) AS name WHERE c_old -> name IS DISTINCT FROM c_new -> name);
    RETURN (
        SELECT CASE c_actor
            WHEN 'timer' THEN NOT after -> p_field ?| v_queues
            ELSE actor = c_actor AND at > statement_timestamp() - interval '1 hour'
        END
        FROM tenantfair_auditentry
        WHERE scope_key IS NULL AND at > statement_timestamp() - interval '1 day' AND after ? p_field
            AND (c_actor = 'timer' OR actor <> 'timer' AND after -> p_field ?& v_queues)
        ORDER BY at DESC
        LIMIT 1
    ) IS TRUE;
END
$tenantfair_is_repeated_pause$;

CREATE OR REPLACE FUNCTION tenantfair_keep_order(p_scope_key text, p_key text, p_enqueued_at timestamptz, p_ids bigint[])
    RETURNS void
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_keep_order$
DECLARE
    c_last CONSTANT timestamptz := greatest(
        (
            SELECT enqueued_at FROM tenantfair_run
            WHERE scope_key = p_scope_key AND serial_key = p_key AND finished_at IS NULL
            ORDER BY key_held_since DESC, enqueued_at DESC LIMIT 1
        ),
        -- The holder counts too, because an interrupt or an operator's retry puts it back in line.
        (
            SELECT enqueued_at FROM tenantfair_run
            WHERE scope_key = p_scope_key AND serial_key = p_key AND finished_at IS NULL AND key_held_since IS NOT NULL
            ORDER BY key_held_since DESC LIMIT 1
        )
    );
BEGIN
    IF c_last > p_enqueued_at THEN
        UPDATE tenantfair_run SET enqueued_at = c_last WHERE id = ANY (p_ids);
    END IF;
END
$tenantfair_keep_order$;

CREATE OR REPLACE FUNCTION tenantfair_nudged(p_after bigint, p_until bigint, p_queues text[], p_eras bigint[])
    RETURNS TABLE (ring_position bigint)
    LANGUAGE sql
    STABLE
AS $tenantfair_nudged$
    WITH RECURSIVE walk (after, step, best, until, eras, queues) AS (
        SELECT p_after, 0, NULL::bigint, p_until, p_eras, ''::text || p_queues
        UNION ALL
        SELECT
            CASE WHEN is_last THEN found.best ELSE after END,
            CASE WHEN is_last THEN 0 ELSE step + 1 END,
            CASE WHEN NOT is_last THEN found.best END,
            until, eras, queues
        FROM walk
        CROSS JOIN LATERAL (
            SELECT coalesce(CASE
                WHEN p_queues IS NULL THEN (
                    SELECT ring_position FROM tenantfair_nudge
                    WHERE era = eras[1 + step] AND num_nulls(era) = 0
                        AND ring_position > after AND ring_position <= coalesce(walk.best - 1, until)
                    ORDER BY ring_position LIMIT 1
                )
                ELSE (
                    SELECT ring_position FROM tenantfair_nudge
                    WHERE era = eras[1 + step / cardinality(queues)] AND queue_name = queues[1 + mod(step, cardinality(queues))]
                        AND ring_position > after AND ring_position <= coalesce(walk.best - 1, until)
                    ORDER BY ring_position LIMIT 1
                )
            END, walk.best)
            OFFSET 0
        ) AS found (best)
        CROSS JOIN LATERAL (
            SELECT (found.best = after + 1 OR step + 1 >= cardinality(eras) * cardinality(queues)) IS TRUE
        ) AS lookup (is_last)
        WHERE after < until
    )
    SELECT after FROM walk WHERE step = 0 AND after > p_after
$tenantfair_nudged$;

CREATE OR REPLACE FUNCTION tenantfair_recorded_ends(p_scope text)
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_recorded_ends$
BEGIN
    IF NOT tenantfair_caller_may('tenantfair_run'::regclass, 'SELECT'::text) THEN
        RAISE EXCEPTION 'permission denied for table tenantfair_run' USING ERRCODE = 'insufficient_privilege';
    END IF;
    RETURN (SELECT pg_catalog.count(*) FROM tenantfair_absorbed WHERE scope_key = p_scope AND serial_key IS NOT NULL);
END
$tenantfair_recorded_ends$;

CREATE OR REPLACE FUNCTION tenantfair_run_ended()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_run_ended$
DECLARE
    v_state  text;
    v_error  jsonb;
    v_key    text;
    v_run_id uuid;
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.poisoned_at IS NOT NULL AND OLD.poisoned_at IS NULL THEN
        v_state := 'poisoned';
    ELSIF NEW.finished_at IS NOT NULL AND OLD.finished_at IS NULL THEN
        v_state := NEW.status;
    ELSE
        RETURN NULL;
    END IF;
    v_error := NEW.errors -> -1;
    IF v_state = 'cancelled'::text AND NEW.errors <> OLD.errors
        AND v_error ->> 'exception_class_path'::text = 'tenantfair.exceptions.RunExpired'::text
    THEN
        v_state := 'expired';
    END IF;
    v_run_id := tenantfair_new_run_id();
    -- Runs with one key are about one object, so their ends keep their order too. The hash bounds the length.
    v_key := 'end:'::text || left(encode(sha256(textsend(coalesce(
        NEW.serial_key, NEW.task_path || ' '::text || coalesce(NEW.debounce_key, NEW.unique_key), NEW.run_id::text
    ))), 'hex'::text), 32);

    INSERT INTO tenantfair_absorbed (scope_key, unique_key, task_path, serial_key, run)
    VALUES (NEW.scope_key, v_run_id::text, '', v_key, pg_catalog.jsonb_build_object(
        'run_id', v_run_id,
        'tenant_id', NEW.tenant_id,
        'args', NEW.args,
        'kwargs', NEW.kwargs,
        'trace_context', NEW.trace_context,
        'task_path', NEW.on_end -> 'task_path'::text,
        'queue_name', NEW.on_end -> 'queue_name'::text,
        'backend', NEW.on_end -> 'backend'::text,
        'retry_limit', NEW.on_end -> 'retry_limit'::text,
        -- Before the backlog that the run was part of, and before any other of the default priority.
        'priority', greatest(NEW.on_end -> 'priority'::text, pg_catalog.to_jsonb(greatest(NEW.priority::integer, 0) + 1)),
        'status', 'waiting',
        'serial_key', v_key,
        'enqueued_at', clock_timestamp(),
        'followed_end', pg_catalog.jsonb_build_object('state', v_state, 'run_id', NEW.run_id, 'error', v_error, 'at', clock_timestamp())
    ));
    -- For the link on the run's page.
    UPDATE tenantfair_run SET on_end = on_end || pg_catalog.jsonb_build_object('run_id', v_run_id) WHERE id = NEW.id;
    RETURN NULL;
END
$tenantfair_run_ended$;
