-- When the next pause ends, or null. That of a tenant that is moving here waits for the end of the move.
CREATE OR REPLACE FUNCTION tenantfair_next_pause_end()
    RETURNS timestamptz
    LANGUAGE plpgsql
    STABLE
    SET search_path FROM CURRENT
    SET enable_seqscan = off
AS $tenantfair_next_pause_end$
BEGIN
    -- Workers ask this together with other things, and one of the FIFO engine can do without this right.
    IF NOT has_column_privilege('tenantfair_partition', 'paused_until', 'SELECT') THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT paused_until FROM tenantfair_partition
        WHERE paused_until IS NOT NULL AND moving_from IS NULL
        ORDER BY paused_until LIMIT 1
    );
END
$tenantfair_next_pause_end$;
