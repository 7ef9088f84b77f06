-- The cursor of a set of queues.
CREATE OR REPLACE FUNCTION tenantfair_load_cursor(p_policy tenantfair_policy, p_queues text[])
    RETURNS tenantfair_cursor
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_load_cursor$
BEGIN
    IF p_queues IS NULL THEN
        RETURN ROW(
            p_queues, p_policy.scan_ring_position, p_policy.scan_laps,
            coalesce(p_policy.scan_lap_end, tenantfair_lap_end()), p_policy.scan_turn_used
        )::tenantfair_cursor;
    END IF;
    RETURN (
        SELECT ROW(
            p_queues, coalesce(stored.ring_position, 0), coalesce(stored.laps, 0),
            coalesce(stored.lap_end, tenantfair_lap_end()), coalesce(stored.turn_used, 0)
        )::tenantfair_cursor
        FROM (SELECT) AS always
        LEFT JOIN tenantfair_cursor AS stored ON stored.queues = p_queues
    );
END
$tenantfair_load_cursor$;

-- Stores the cursor of a set of queues.
CREATE OR REPLACE FUNCTION tenantfair_save_cursor(p_cursor tenantfair_cursor, p_policy tid, p_now timestamptz)
    RETURNS boolean
    LANGUAGE plpgsql
AS $tenantfair_save_cursor$
BEGIN
    IF p_cursor.queues IS NULL THEN
        UPDATE tenantfair_policy
        SET
            scan_ring_position = p_cursor.ring_position, scan_laps = p_cursor.laps, scan_lap_end = p_cursor.lap_end,
            scan_turn_used = p_cursor.turn_used, updated_at = p_now
        WHERE ctid = p_policy;
    ELSE
        INSERT INTO tenantfair_cursor SELECT p_cursor.*
        ON CONFLICT (queues) DO UPDATE
        SET (ring_position, laps, lap_end, turn_used)
            = (excluded.ring_position, excluded.laps, excluded.lap_end, excluded.turn_used);
        -- An edit of the policy under REPEATABLE READ must fail if it cannot see this call's alarms.
        UPDATE tenantfair_policy SET updated_at = p_now WHERE ctid = p_policy;
    END IF;
    RETURN true;
END
$tenantfair_save_cursor$;
