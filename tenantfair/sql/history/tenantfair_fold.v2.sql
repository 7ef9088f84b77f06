-- Applies a transaction's noted deltas to tenantfair_schedule, once, at its commit, and nudges the tenants. No count
-- is locked while the transaction stays open, and scopes are taken in one order, so two commits cannot deadlock.
--
-- Runs as the owner. Polymorphic functions are called by their schema, and operands have one type: a role that may
-- create in this schema could otherwise add a better match and have it run as the owner.
--
-- Lock order: new partitions by scope, then schedule rows by scope, one at a time. A count below zero is 23514 and
-- fails the transaction. A claim inside the transaction calls tenantfair_fold() first, so that it sees the
-- transaction's own work; later writes are folded again.
--
-- The constraint trigger fires for the note that opened the fold. Its first firing only queues a second one, behind
-- the host's own deferred triggers, so that their writes are folded with the rest.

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
    v_left   bigint;
    v_marker text;
BEGIN
    -- What updates have added up and not noted yet (tenantfair_run_updated). They start afresh after this fold, so
    -- that the next one notes its row and opens another. Any role can write a setting, so it counts only beside the
    -- note that the adding up began with: to make that takes the right to update runs.
    IF current_setting(c_delta_since, true) <> '' THEN
        INSERT INTO tenantfair_pending (xid, opens, scope_key, delta)
        SELECT note.xid, false, note.scope_key, current_setting(c_delta_since)::bigint
        FROM tenantfair_pending AS note
        WHERE note.xid = pg_current_xact_id()
            AND note.gathers
            AND ':' || note.scope_key = current_setting(c_noted_scope, true)
        LIMIT 1;
        IF NOT FOUND THEN
            RAISE EXCEPTION 'the setting % may only be set by the triggers', c_delta_since
                USING ERRCODE = 'integrity_constraint_violation';
        END IF;
        v_marker := set_config(c_delta_since, '', true);
    END IF;
    v_marker := set_config(c_noted_scope, '', true);
    v_marker := set_config(c_fold_opened, '', true);

    WITH taken AS (
        DELETE FROM tenantfair_pending
        WHERE xid = pg_current_xact_id()
        RETURNING scope_key, delta, due_at
    ),
    totals AS (
        SELECT scope_key, sum(delta)::bigint AS delta, min(due_at) AS due_at
        FROM taken
        GROUP BY scope_key
    )
    SELECT pg_catalog.array_agg(scope_key), pg_catalog.array_agg(delta), pg_catalog.array_agg(due_at)
    INTO v_scopes, v_deltas, v_due
    FROM (SELECT * FROM totals ORDER BY scope_key) AS ordered;

    IF v_scopes IS NULL THEN
        RETURN;
    END IF;

    -- Before any count is locked, so that nobody waits for a new partition while holding one; with a single
    -- scope there is none to hold. The subquery, unlike a join, is looked up by key whatever the plan assumes
    -- about the size of the ring. It comes first, because ON CONFLICT alone would wait for an open update of the row.
    IF pg_catalog.cardinality(v_scopes) > 1 THEN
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

    v_marker := set_config(c_folding, pg_current_xact_id()::text, true);
    FOR i IN 1..pg_catalog.cardinality(v_scopes) LOOP
        v_left := NULL;
        IF v_deltas[i] <> 0 THEN
            -- step: count
            UPDATE tenantfair_schedule SET unfinished_count = unfinished_count + v_deltas[i]
            WHERE scope_key = v_scopes[i]
            RETURNING unfinished_count INTO v_left;
            IF NOT FOUND THEN
                -- New, or deleted while this commit waited for it.
                -- step: new_partition
                INSERT INTO tenantfair_partition (scope_key) VALUES (v_scopes[i]) ON CONFLICT DO NOTHING;
                UPDATE tenantfair_schedule SET unfinished_count = unfinished_count + v_deltas[i]
                WHERE scope_key = v_scopes[i];
                IF NOT FOUND THEN
                    RAISE EXCEPTION 'partition % has no ring position', quote_literal(v_scopes[i])
                        USING ERRCODE = 'foreign_key_violation';
                END IF;
            END IF;
        ELSE
            -- The tenant may have joined a group. Its last finish nudges only a group that it can see, so that
            -- commit and this one must not overlap.
            UPDATE tenantfair_schedule SET unfinished_count = unfinished_count
            WHERE scope_key = v_scopes[i]
                AND (SELECT group_key FROM tenantfair_partition WHERE scope_key = v_scopes[i]) IS NOT NULL;
        END IF;

        -- step: nudge
        IF v_due[i] > clock_timestamp() THEN
            -- Only future runs were added: the tenant stays off the walk until the first is due.
            INSERT INTO tenantfair_alarm (ring_position, scope_key, due_at)
            SELECT turn.ring_position, v_scopes[i], v_due[i] FROM tenantfair_turn_of(v_scopes[i]) AS turn;
        ELSIF v_left = 0 THEN
            -- The tenant has nothing left, but a slot of its group may be free now.
            INSERT INTO tenantfair_nudge (ring_position, scope_key)
            SELECT turn.* FROM tenantfair_turn_of(v_scopes[i]) AS turn
            WHERE (SELECT group_key FROM tenantfair_partition WHERE scope_key = v_scopes[i]) IS NOT NULL;
        ELSE
            INSERT INTO tenantfair_nudge (ring_position, scope_key)
            SELECT turn.ring_position, v_scopes[i] FROM tenantfair_turn_of(v_scopes[i]) AS turn;
        END IF;
    END LOOP;
    -- step: folded
    v_marker := set_config(c_folding, '', true);
END
$tenantfair_fold$;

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
    IF NEW.delta = 0 THEN
        PERFORM tenantfair_fold();
    ELSE
        INSERT INTO tenantfair_pending (xid, opens, scope_key, delta, due_at)
        VALUES (NEW.xid, true, NEW.scope_key, 0, NEW.due_at);
    END IF;
    RETURN NULL;
END
$tenantfair_pending_fold$;
