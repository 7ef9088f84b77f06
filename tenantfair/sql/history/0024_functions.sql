-- Written by `make sql`; do not edit.

CREATE OR REPLACE FUNCTION tenantfair_enlist(p_scope text, p_due_at timestamptz DEFAULT NULL)
    RETURNS boolean
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET jit = off
AS $tenantfair_enlist$
BEGIN
    RETURN tenantfair_enlist_for(p_scope, '[""]'::jsonb, p_due_at);
END
$tenantfair_enlist$;

CREATE OR REPLACE FUNCTION tenantfair_fold()
    RETURNS void
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
AS $tenantfair_fold$
DECLARE
    c_fold_opened CONSTANT text := 'tenantfair.fold_opened_' || 'tenantfair_run'::regclass::oid::text;
    c_noted_scope CONSTANT text := 'tenantfair.noted_scope_' || 'tenantfair_run'::regclass::oid::text;
    c_delta_since CONSTANT text := 'tenantfair.delta_since_' || 'tenantfair_run'::regclass::oid::text;
    c_folding     CONSTANT text := 'tenantfair.folding_' || 'tenantfair_run'::regclass::oid::text;
    v_scopes text[];
    v_deltas bigint[];
    v_due    timestamptz[];
    v_queues jsonb[];
    v_sums   jsonb;
    v_places jsonb;
    v_locked text[];
    v_queue  text;
    v_width  integer;
    v_open   text[];
    v_done   text[];
    v_note   record;
    v_taken  tenantfair_pending;
    v_batch_notes  tenantfair_pending[];
    v_key_notes    tenantfair_pending[];
    v_must_lock    boolean[];
    v_count  integer := 0;
    v_passed text[];
    v_place  integer;
    v_now    timestamptz;
    v_marker text;
BEGIN
    -- What updates have added up and not noted yet (tenantfair_run_updated). They start afresh after this fold, so
    -- that the next one notes its row and opens another. Any role can write a setting, so it counts only beside the
    -- note that the adding up began with: to make that takes the right to update runs.
    IF current_setting(c_delta_since, true) <> '' THEN
        INSERT INTO tenantfair_pending (xid, opens, scope_key, delta, due_at)
        SELECT note.xid, false, note.scope_key, current_setting(c_delta_since)::bigint, 'infinity'
        FROM tenantfair_pending AS note
        WHERE note.xid = pg_current_xact_id()
            AND note.gathers
            AND ':' || note.scope_key = substr(current_setting(c_noted_scope, true), 2)
        LIMIT 1;
        IF NOT FOUND THEN
            RAISE EXCEPTION 'the setting % may only be set by the triggers', c_delta_since
                USING ERRCODE = 'integrity_constraint_violation';
        END IF;
        v_marker := set_config(c_delta_since, '', true);
    END IF;
    v_marker := set_config(c_noted_scope, '', true);
    v_marker := set_config(c_fold_opened, '', true);

    -- Added up in a loop: for a single enqueue, starting aggregates would take longer than this.
    FOR v_taken IN
        WITH taken AS (DELETE FROM tenantfair_pending WHERE xid = pg_current_xact_id() RETURNING *)
        SELECT * FROM taken ORDER BY scope_key
    LOOP
        IF v_taken.scope_key IS DISTINCT FROM v_scopes[v_count] THEN
            v_count := v_count + 1;
            v_scopes[v_count] := v_taken.scope_key;
            v_queues[v_count] := NULL;
            v_must_lock[v_count] := false;
        END IF;
        v_deltas[v_count] := coalesce(v_deltas[v_count], 0) + v_taken.delta;
        v_due[v_count] := least(v_due[v_count], v_taken.due_at);
        IF v_taken.due_at < 'infinity' THEN
            v_queue := CASE WHEN isfinite(v_taken.due_at) THEN v_taken.queue_name END;
            v_queues[v_count] := tenantfair_with_queue(v_queues[v_count], v_queue);
        END IF;
        IF v_taken.batch_id IS NOT NULL THEN
            v_batch_notes := pg_catalog.array_append(v_batch_notes, v_taken);
            v_must_lock[v_count] := true;
        ELSIF v_taken.serial_key IS NOT NULL THEN
            v_key_notes := pg_catalog.array_append(v_key_notes, v_taken);
            v_must_lock[v_count] := true;
        END IF;
    END LOOP;
    IF v_count = 0 THEN
        RETURN;
    END IF;

    -- Before any count is locked, so that nobody waits for a new partition while holding one; with a single
    -- scope there is none to hold. The subquery, unlike a join, is looked up by key whatever the plan assumes
    -- about the size of the ring. It comes first, because ON CONFLICT alone would wait for an open update of the row.
    IF v_count > 1 AND 0::bigint < ANY (v_deltas) THEN
        -- step: new_partitions
        INSERT INTO tenantfair_partition (scope_key)
        SELECT wanted.scope_key
        FROM unnest(v_scopes, v_deltas) AS wanted (scope_key, delta)
        WHERE wanted.delta <> 0::bigint AND (
            SELECT TRUE FROM tenantfair_partition AS existing WHERE existing.scope_key = wanted.scope_key
        ) IS NULL
        ORDER BY wanted.scope_key
        ON CONFLICT DO NOTHING;
    END IF;

    v_sums := jsonb_object(v_scopes, v_deltas::text[]);
    v_locked := v_scopes;
    IF 0::bigint = ANY (v_deltas) THEN
        -- A count that stays is locked only for a batch, a serial key, or a tenant that may have just joined its group. A
        -- tenant's last finish nudges only a group that it can see, so that commit and this one must not overlap.
        v_locked := ARRAY (
            SELECT note.scope_key FROM unnest(v_scopes, v_deltas, v_must_lock) AS note (scope_key, delta, must_lock)
            WHERE note.delta <> 0::bigint
                OR note.must_lock
                OR (SELECT group_key FROM tenantfair_partition WHERE scope_key = note.scope_key) IS NOT NULL
        );
    END IF;

    v_marker := set_config(c_folding, pg_current_xact_id()::text, true);
    -- A tenant that gains runs may have been deleted meanwhile, and must be made anew before a later count is locked.
    -- So such a fold takes one count at a time. Finishes take all at once.
    v_width := CASE WHEN 0::bigint < ANY (v_deltas) THEN 1 ELSE v_count END;
    FOR v_first IN 1..pg_catalog.cardinality(v_locked) BY v_width LOOP
        -- Not a slice, which copies the whole array.
        v_open := CASE WHEN v_width = 1 THEN ARRAY[v_locked[v_first]] ELSE v_locked END;
        FOR v_try IN 1..2 LOOP
            -- The index returns the rows, and so locks them, in the order of their scopes.
            -- step: count
            WITH counted AS (
                UPDATE tenantfair_schedule SET unfinished_count = unfinished_count + (v_sums ->> scope_key)::bigint
                WHERE scope_key = ANY (v_open)
                RETURNING scope_key
            )
            SELECT ARRAY (TABLE counted) INTO v_done;
            EXIT WHEN pg_catalog.cardinality(v_done) = pg_catalog.cardinality(v_open);
            -- The others are new, or were deleted while this commit waited for them.
            v_open := ARRAY (SELECT pg_catalog.unnest(v_open) EXCEPT SELECT pg_catalog.unnest(v_done) ORDER BY 1);
            IF v_try = 2 THEN
                RAISE EXCEPTION 'partition % has no ring position', quote_literal(v_open[1])
                    USING ERRCODE = 'foreign_key_violation';
            END IF;
            -- step: new_partition
            INSERT INTO tenantfair_partition (scope_key) SELECT pg_catalog.unnest(v_open) ON CONFLICT DO NOTHING;
        END LOOP;
    END LOOP;
    v_marker := set_config(c_folding, '', true);
    v_now := clock_timestamp();

    IF v_key_notes IS NOT NULL THEN
        v_places := jsonb_object(v_scopes, ARRAY (SELECT generate_series(1, v_count)::text));
        FOR v_passed IN SELECT lane::text[] FROM tenantfair_pass_keys(v_key_notes) AS lane LOOP
            v_place := v_places ->> v_passed[1];
            v_due[v_place] := least(v_due[v_place], v_now);
            v_queues[v_place] := tenantfair_with_queue(v_queues[v_place], v_passed[2]);
        END LOOP;
    END IF;

    -- A statement of its own, so that it sees the commits that the counts have waited for. It nudges the usual
    -- tenants and leaves the others to the loop.
    -- step: nudge
    FOR v_note IN
        WITH note AS (
            SELECT
                note.*, part.group_key, ring.*,
                -- A guess that a limit holds the new runs back. The last finish of a tenant leaves its alarm behind.
                isfinite(note.due_at) AND (
                    part.paused
                    OR part.group_key IS NULL AND ring.unfinished_count > note.delta
                        AND EXISTS (SELECT FROM tenantfair_limited_alarms(ring.ring_position))
                ) AS is_held
            FROM unnest(v_scopes, v_deltas, v_due, v_queues) AS note (scope_key, delta, due_at, queues)
            CROSS JOIN LATERAL (SELECT group_key, paused FROM tenantfair_partition WHERE scope_key = note.scope_key LIMIT 1) AS part
            CROSS JOIN LATERAL (
                SELECT ring_position, unfinished_count FROM tenantfair_schedule WHERE scope_key = note.scope_key LIMIT 1
            ) AS ring
            WHERE note.due_at < 'infinity' AND (ring.unfinished_count > 0 OR part.group_key IS NOT NULL)
        ),
        nudged AS (
            INSERT INTO tenantfair_nudge (ring_position, scope_key, queue_name)
            SELECT ring_position, scope_key, jsonb_array_elements_text(CASE
                WHEN queues ? ''::text OR unfinished_count > delta AND tenantfair_needs_tidying(ring_position) THEN '[""]'
                ELSE queues
            END)
            FROM note WHERE group_key IS NULL AND due_at <= v_now AND NOT is_held
        )
        SELECT * FROM note WHERE NOT (group_key IS NULL AND due_at <= v_now AND NOT is_held)
    LOOP
        IF v_note.group_key IS NOT NULL THEN
            SELECT
                turn.ring_position,
                -- For a member that had no runs the limit must be the group's, so the roster must name no other.
                v_note.is_held OR isfinite(v_note.due_at) AND EXISTS (SELECT FROM tenantfair_limited_alarms(turn.ring_position)) AND (
                    v_note.unfinished_count > v_note.delta
                    OR NOT EXISTS (SELECT FROM tenantfair_roster WHERE group_key = v_note.group_key AND reason IS NOT NULL)
                )
            INTO v_note.ring_position, v_note.is_held
            FROM tenantfair_turn_of(v_note.scope_key) AS turn;
            CONTINUE WHEN NOT FOUND;
            IF v_note.unfinished_count = 0 THEN
                -- The member has nothing left, but a slot of its group may be free now.
                v_note.scope_key := v_note.group_key;
            ELSE
                PERFORM tenantfair_enlist_for(v_note.scope_key, v_note.queues, CASE WHEN v_note.due_at > v_now THEN v_note.due_at END);
            END IF;
        END IF;

        IF v_note.due_at > v_now THEN
            -- Only future runs were added: the tenant stays off the walk until the first is due.
            INSERT INTO tenantfair_alarm (ring_position, scope_key, due_at)
            VALUES (v_note.ring_position, v_note.scope_key, v_note.due_at);
        ELSIF v_note.is_held THEN
            -- A recheck, for which no other tenant waits. It is always due, so a wrong guess loses nothing.
            INSERT INTO tenantfair_alarm (ring_position, scope_key, due_at, is_limited, recheck_since)
            VALUES (v_note.ring_position, v_note.scope_key, 'epoch', true, v_now);
        ELSE
            PERFORM tenantfair_nudge_turn(v_note.ring_position, v_note.scope_key, v_note.queues);
        END IF;
    END LOOP;

    IF v_batch_notes IS NOT NULL THEN
        -- step: batches
        IF tenantfair_fold_batches(v_batch_notes) THEN
            -- Counts and nudges the runs of the new stages. Their tenants' counts are locked already.
            PERFORM tenantfair_fold();
        END IF;
    END IF;
    -- step: folded
END
$tenantfair_fold$;

CREATE OR REPLACE FUNCTION tenantfair_pass_keys(p_notes tenantfair_pending[])
    RETURNS SETOF text
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_pass_keys$
DECLARE
    c_now CONSTANT timestamptz := clock_timestamp();
    -- Further keys are left to the workers, so that the counts are not locked for long.
    v_left  integer := 1000;
    v_scope text;
    v_key   text;
    v_queue text;
    v_first bigint;
    v_holds boolean;
    v_is_moving   boolean;
    v_held_at     timestamptz;
    v_enqueued_at timestamptz;
BEGIN
    FOR v_scope, v_key IN SELECT DISTINCT scope_key, serial_key FROM pg_catalog.unnest(p_notes) LOOP
        -- Earlier runs of a moving tenant may be on the other database. The end of the hold notes all its keys.
        SELECT
            coalesce(moved_to, moving_from) IS NOT NULL,
            CASE WHEN move_state ? 'held_on'::text THEN (move_state ->> 'held_at'::text)::timestamptz END
        INTO v_is_moving, v_held_at FROM tenantfair_partition WHERE scope_key = v_scope;
        CONTINUE WHEN v_is_moving;
        v_left := v_left - 1;
        IF v_key = ''::text THEN
            INSERT INTO tenantfair_handover (scope_key, serial_key)
            SELECT DISTINCT scope_key, serial_key FROM tenantfair_run
            WHERE scope_key = v_scope AND serial_key > ''::text AND finished_at IS NULL;
            CONTINUE;
        ELSIF v_left < 0 THEN
            INSERT INTO tenantfair_handover (scope_key, serial_key) VALUES (v_scope, v_key);
            CONTINUE;
        END IF;

        SELECT id, key_held_since IS NOT NULL, enqueued_at INTO v_first, v_holds, v_enqueued_at FROM tenantfair_run
        WHERE scope_key = v_scope AND serial_key = v_key AND finished_at IS NULL
        ORDER BY key_held_since, enqueued_at, id LIMIT 1;
        CONTINUE WHEN NOT FOUND;

        IF v_holds THEN
            -- A run that is forwarded late may bring a key that is held here already. It has the higher id.
            FOR v_first IN
                SELECT id FROM tenantfair_run
                WHERE scope_key = v_scope AND serial_key = v_key AND finished_at IS NULL AND key_held_since IS NOT NULL
                ORDER BY id + 0::bigint OFFSET 1
            LOOP
                UPDATE tenantfair_run SET key_held_since = NULL WHERE id = v_first AND claim_token IS NULL;
            END LOOP;
            CONTINUE;
        END IF;

        -- Since the tenant was held on a move's target, some processes may have enqueued there.
        CONTINUE WHEN v_enqueued_at >= v_held_at;

        -- A wait for the run could deadlock with cancel(), which locks the run before the count.
        UPDATE tenantfair_run
        SET status = 'running', wake_at = least(enqueued_at, c_now), key_held_since = c_now, updated_at = c_now
        WHERE id = (SELECT id FROM tenantfair_run WHERE id = v_first FOR NO KEY UPDATE SKIP LOCKED)
            AND NOT EXISTS (
                SELECT FROM tenantfair_handover WHERE scope_key = v_scope AND serial_key = v_key AND not_before > c_now
            )
        RETURNING queue_name INTO v_queue;
        IF NOT FOUND THEN
            INSERT INTO tenantfair_handover (scope_key, serial_key) VALUES (v_scope, v_key);
        ELSE
            RETURN NEXT ARRAY[v_scope, v_queue]::text;
        END IF;
    END LOOP;
END
$tenantfair_pass_keys$;

CREATE OR REPLACE FUNCTION tenantfair_pending_fold()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_pending_fold$
BEGIN
    IF TG_RELID <> 'tenantfair_pending'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_pending alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.delta = 0 AND NEW.batch_id IS NULL THEN
        PERFORM tenantfair_fold();
    ELSE
        INSERT INTO tenantfair_pending (xid, opens, scope_key, delta, due_at, queue_name)
        VALUES (NEW.xid, true, NEW.scope_key, 0, NEW.due_at, NEW.queue_name);
    END IF;
    RETURN NULL;
END
$tenantfair_pending_fold$;

CREATE OR REPLACE FUNCTION tenantfair_policy_changed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_policy_changed$
DECLARE
    v_queue  text;
    v_queues jsonb;
BEGIN
    IF TG_RELID <> 'tenantfair_policy'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_policy alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF NEW.share NOT IN ('starts', 'slots')
        OR NEW.lease_recovery NOT IN ('automatic', 'manual')
        OR NOT tenantfair_rate_is_well_formed(NEW.rate, NEW.rate_micros, NEW.burst)
        OR jsonb_typeof(NEW.paused_queues) <> 'array'
        OR jsonb_typeof(NEW.queue_caps) <> 'object'
        OR NEW.queue_caps @? 'strict $.* ? (@.type() != "number" || @ < 1 || @ > 2147483647)'::jsonpath
    THEN
        RAISE EXCEPTION 'the share, the lease recovery, the default rate, the paused queues or the queue caps are not valid'
            USING ERRCODE = 'check_violation', CONSTRAINT = 'tenantfair_policy_options', TABLE = 'tenantfair_policy';
    END IF;
    -- As text: an operator for varchar that another role creates in this schema would run as the owner.
    IF NEW.admission_mode::text = 'tenant_fair' AND OLD.admission_mode::text IS DISTINCT FROM 'tenant_fair' THEN
        INSERT INTO tenantfair_nudge (ring_position, scope_key)
        SELECT turn.ring_position, ring.scope_key FROM tenantfair_schedule AS ring
        CROSS JOIN tenantfair_turn_of(ring.scope_key) AS turn
        WHERE ring.in_ring;
        PERFORM tenantfair_enlist(ring.scope_key) FROM tenantfair_schedule AS ring WHERE ring.in_ring;
    ELSIF (NEW.max_active, NEW.rate_micros, NEW.burst, NEW.queue_caps)
        IS DISTINCT FROM (OLD.max_active, OLD.rate_micros, OLD.burst, OLD.queue_caps)
        OR jsonb_typeof(OLD.paused_queues) <> 'array'
    THEN
        v_queues := '[""]';
    ELSE
        FOR v_queue IN SELECT name FROM jsonb_array_elements_text(OLD.paused_queues) AS name WHERE NOT NEW.paused_queues ? name LOOP
            v_queues := tenantfair_with_queue(v_queues, v_queue);
        END LOOP;
    END IF;
    IF v_queues IS NOT NULL THEN
        INSERT INTO tenantfair_nudge (ring_position, scope_key, queue_name)
        SELECT ring_position, scope_key, jsonb_array_elements_text(v_queues) FROM tenantfair_alarm WHERE is_limited
        -- Those of a queue that nobody claims would pile up.
        EXCEPT
        SELECT ring_position, scope_key, queue_name FROM tenantfair_nudge WHERE queue_name <> ''::text AND v_queues ? queue_name;
        PERFORM tenantfair_enlist_for(scope_key, v_queues, NULL::timestamptz)
        FROM tenantfair_roster WHERE reason IS NOT NULL GROUP BY scope_key;
    END IF;
    RETURN NULL;
END
$tenantfair_policy_changed$;

CREATE OR REPLACE FUNCTION tenantfair_run_changed()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_run_changed$
DECLARE
    v_queues jsonb := '[""]';
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF OLD.finished_at IS NOT NULL OR OLD.serial_key IS NOT NULL AND OLD.key_held_since IS NULL THEN
        -- The fold sees a revived run, and nudges a tenant once for all the keys that it passes on.
        RETURN NULL;
    END IF;
    IF NEW.wake_at IS NOT NULL AND coalesce(OLD.tenant_admitted_at, OLD.claimed_at) IS NULL THEN
        -- The run had no slot, and so has freed none.
        v_queues := tenantfair_with_queue(NULL::jsonb, NEW.queue_name);
    END IF;
    PERFORM tenantfair_nudge_turn(turn.ring_position, NEW.scope_key, v_queues) FROM tenantfair_turn_of(NEW.scope_key) AS turn;
    IF NOT FOUND THEN
        -- This transaction enqueued the tenant's first run, and its fold will create the position.
        INSERT INTO tenantfair_pending (scope_key, delta) VALUES (NEW.scope_key, 0);
    END IF;
    PERFORM tenantfair_enlist_for(NEW.scope_key, v_queues, NULL::timestamptz);
    RETURN NULL;
END
$tenantfair_run_changed$;

CREATE OR REPLACE FUNCTION tenantfair_run_inserted()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_run_inserted$
DECLARE
    v_is_misnamed boolean;
    v_has_keys    boolean;
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    -- A single enqueue has nothing to add up, and starting the aggregates below takes longer than noting it.
    IF NOT EXISTS (SELECT FROM new_runs OFFSET 1) THEN
        INSERT INTO tenantfair_pending (scope_key, delta, due_at, queue_name)
        SELECT scope_key, 1, coalesce(wake_at, '-infinity'), queue_name FROM new_runs
        WHERE finished_at IS NULL AND batch_stage IS NULL AND serial_key IS NULL
            AND tenantfair_tenant_is_well_formed(nullif(scope_key, ''));
        IF FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    WITH inserted AS MATERIALIZED (
        SELECT
            scope_key,
            count(*) FILTER (WHERE finished_at IS NULL) AS unfinished,
            min(coalesce(wake_at, CASE WHEN serial_key IS NULL THEN '-infinity' ELSE 'infinity' END::timestamptz))
                FILTER (WHERE finished_at IS NULL) AS due_at,
            CASE WHEN batch_stage IS NOT NULL THEN batch_id END AS member_of,
            serial_key,
            queue_name
        FROM new_runs
        GROUP BY scope_key, member_of, serial_key, queue_name
    ),
    noted AS (
        INSERT INTO tenantfair_pending (scope_key, delta, due_at, batch_id, serial_key, queue_name)
        SELECT * FROM inserted WHERE unfinished > 0::bigint AND tenantfair_tenant_is_well_formed(nullif(scope_key, ''))
    )
    SELECT bool_or(NOT tenantfair_tenant_is_well_formed(nullif(scope_key, ''))), bool_or(serial_key IS NOT NULL)
    INTO v_is_misnamed, v_has_keys FROM inserted;
    IF v_is_misnamed THEN
        RAISE EXCEPTION 'a tenant id is in form NFC, has 1..255 bytes, no control characters, no white space at its ends'
            USING
                ERRCODE = 'check_violation',
                CONSTRAINT = 'tenantfair_run_tenant',
                TABLE = 'tenantfair_run',
                COLUMN = 'tenant_id';
    END IF;
    IF v_has_keys THEN
        PERFORM tenantfair_keep_order(scope_key, serial_key, min(enqueued_at), pg_catalog.array_agg(id))
        FROM new_runs
        WHERE serial_key IS NOT NULL
        GROUP BY scope_key, serial_key
        -- The runs that a move brings were enqueued before this transaction, and keep their times.
        HAVING min(enqueued_at) >= least(transaction_timestamp(), statement_timestamp())
            AND max(enqueued_at) <= clock_timestamp();
    END IF;
    RETURN NULL;
END
$tenantfair_run_inserted$;

CREATE OR REPLACE FUNCTION tenantfair_run_updated()
    RETURNS trigger
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
AS $tenantfair_run_updated$
DECLARE
    c_noted_scope CONSTANT text := 'tenantfair.noted_scope_' || 'tenantfair_run'::regclass::oid::text;
    c_delta_since CONSTANT text := 'tenantfair.delta_since_' || 'tenantfair_run'::regclass::oid::text;
    v_noted CONSTANT text := current_setting(c_noted_scope, true);
    v_since CONSTANT bigint := nullif(current_setting(c_delta_since, true), '')::bigint;
    v_delta bigint;
    v_kind  text;
    v_due   timestamptz;
    v_set   text;
BEGIN
    IF TG_RELID <> 'tenantfair_run'::regclass::oid THEN
        RAISE EXCEPTION '% fires for tenantfair_run alone', TG_NAME
            USING ERRCODE = 'integrity_constraint_violation';
    END IF;
    IF TG_LEVEL = 'ROW' THEN
        IF NEW.tenant_id IS DISTINCT FROM OLD.tenant_id THEN
            RAISE EXCEPTION 'a run never changes its tenant'
                USING ERRCODE = 'integrity_constraint_violation';
        END IF;
        v_delta := (NEW.finished_at IS NULL)::integer - (OLD.finished_at IS NULL)::integer;
        v_kind := CASE
            WHEN coalesce(OLD.tenant_admitted_at, OLD.claimed_at, NEW.tenant_admitted_at, NEW.claimed_at) IS NOT NULL THEN '!:'
            WHEN v_delta > 0 THEN '+:'
            ELSE '-:'
        END;
        v_due := CASE v_kind WHEN '!:' THEN '-infinity' WHEN '+:' THEN transaction_timestamp() ELSE 'infinity' END;
        IF coalesce(OLD.batch_stage, NEW.batch_stage) IS NOT NULL THEN
            IF (NEW.batch_id, NEW.batch_stage) IS DISTINCT FROM (OLD.batch_id, OLD.batch_stage) THEN
                RAISE EXCEPTION 'a run never changes its batch or its stage'
                    USING ERRCODE = 'integrity_constraint_violation';
            END IF;
            IF v_delta = 0 AND (NEW.finished_at IS NULL OR NEW.status = OLD.status) THEN
                RETURN NULL;
            END IF;
            INSERT INTO tenantfair_pending (scope_key, delta, due_at, queue_name, batch_id, completed, failed, cancelled)
            VALUES (
                NEW.scope_key, v_delta, v_due, NEW.queue_name, NEW.batch_id,
                (NEW.status = 'completed')::integer - (OLD.status = 'completed')::integer,
                (NEW.status = 'failed')::integer - (OLD.status = 'failed')::integer,
                (NEW.status = 'cancelled')::integer - (OLD.status = 'cancelled')::integer
            );
            RETURN NULL;
        ELSIF v_kind = '+:' THEN
            INSERT INTO tenantfair_pending (scope_key, delta, due_at, queue_name) VALUES (NEW.scope_key, 1, v_due, NEW.queue_name);
            RETURN NULL;
        END IF;
        IF v_kind || NEW.scope_key = v_noted THEN
            v_set := set_config(c_delta_since, (coalesce(v_since, 0) + v_delta)::text, true);
            RETURN NULL;
        END IF;
        v_set := set_config(c_noted_scope, v_kind || NEW.scope_key, true);
    END IF;

    -- Settings first: an immediate constraint folds a note on the spot.
    IF v_since IS NOT NULL THEN
        v_set := set_config(c_delta_since, '', true);
        INSERT INTO tenantfair_pending (scope_key, delta, due_at)
        SELECT substr(v_noted, 3), v_since, 'infinity'
        WHERE v_since <> 0;
    END IF;
    IF TG_LEVEL = 'ROW' THEN
        INSERT INTO tenantfair_pending (scope_key, delta, gathers, due_at)
        VALUES (NEW.scope_key, v_delta, true, v_due);
    END IF;
    RETURN NULL;
END
$tenantfair_run_updated$;

CREATE OR REPLACE FUNCTION tenantfair_untidy_positions()
    RETURNS bigint[]
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_untidy_positions$
BEGIN
    RETURN ARRAY (
        SELECT ring.ring_position
        -- Both have a nudge for all queues (tenantfair_nudge_turn), which is what an empty set of queues sees.
        FROM tenantfair_ring(0, tenantfair_lap_end(), '{}') AS ring
        CROSS JOIN LATERAL (
            SELECT ARRAY (
                SELECT scope_key FROM tenantfair_nudge
                WHERE era = ANY ((SELECT tenantfair_eras())::bigint[]) AND num_nulls(era) = 0 AND ring_position = ring.ring_position
                LIMIT 64
            )
            OFFSET 0
        ) AS named (scopes)
        WHERE cardinality(named.scopes) = 64 OR EXISTS (
            SELECT FROM (
                SELECT named.scopes[1]
                UNION ALL
                -- Without a group they all name one tenant, and nothing needs sorting.
                SELECT * FROM (SELECT DISTINCT unnest(named.scopes) OFFSET 0) AS member WHERE named.scopes[1] <> ANY (named.scopes)
                OFFSET 0
            ) AS tenant (scope_key)
            WHERE ring.ring_position <> (SELECT turn.ring_position FROM tenantfair_turn_of(tenant.scope_key) AS turn)
        )
    );
END
$tenantfair_untidy_positions$;
