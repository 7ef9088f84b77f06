-- Gives each noted key that has no holder to its oldest run. The fold calls it with the tenants' counts locked, so of
-- two commits about one key the later sees the earlier. Returns the tenant and the queue of each run that it makes due.
CREATE OR REPLACE FUNCTION tenantfair_give_keys(p_notes tenantfair_pending[])
    RETURNS TABLE (due_scope text, due_queue text)
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_give_keys$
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
            AND NOT EXISTS (SELECT FROM tenantfair_place WHERE scope_key = v_scope AND end_key = v_key AND not_before > c_now)
        RETURNING queue_name INTO v_queue;
        IF NOT FOUND THEN
            INSERT INTO tenantfair_handover (scope_key, serial_key) VALUES (v_scope, v_key);
        ELSE
            RETURN QUERY VALUES (v_scope, v_queue);
        END IF;
    END LOOP;
END
$tenantfair_give_keys$;
