-- Applies a transaction's noted deltas to tenantfair_schedule, once, at its commit, and nudges the tenants. No count
-- is locked while the transaction stays open, and scopes are taken in one order, so two commits cannot deadlock.
--
-- Runs as the owner. Polymorphic functions are called by their schema, and operands have one type: a role that may
-- create in this schema could otherwise add a better match and have it run as the owner.
--
-- Lock order: new partitions by scope, then schedule rows by scope, then batches. A count below zero is 23514 and
-- fails the transaction. A claim inside the transaction calls tenantfair_fold() first, so that it sees the
-- transaction's own work; later writes are folded again.
--
-- A note's `due_at` says what the write can have brought about. It is -infinity if a slot may be free, the time of the
-- first run if runs were only queued, and infinity if runs without a slot were only taken away. Only beside
-- such a time does its `queue_name` count, because a free slot serves any queue.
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
    v_passed record;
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
        FOR v_passed IN SELECT * FROM tenantfair_give_keys(v_key_notes) LOOP
            v_place := v_places ->> v_passed.due_scope;
            v_due[v_place] := least(v_due[v_place], v_now);
            v_queues[v_place] := tenantfair_with_queue(v_queues[v_place], v_passed.due_queue);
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
            IF v_note.unfinished_count = 0 AND NOT EXISTS (SELECT FROM tenantfair_place WHERE scope_key = v_note.scope_key) THEN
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
