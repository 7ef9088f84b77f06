-- Begins an era if enough rows have been deleted to pay for moving the live ones. Returns whether one is left to close.
CREATE OR REPLACE FUNCTION tenantfair_begin_era()
    RETURNS boolean
    LANGUAGE plpgsql
    SECURITY DEFINER
    SET search_path FROM CURRENT
    SET enable_seqscan = off
    SET jit = off
AS $tenantfair_begin_era$
DECLARE
    -- Each open era costs every reader a lookup.
    c_most CONSTANT integer := 8;
    c_deleted CONSTANT bigint := (
        SELECT sum(pg_stat_get_tuples_deleted(relation) + pg_stat_get_xact_tuples_deleted(relation))
        FROM (VALUES ('tenantfair_nudge'::regclass::oid), ('tenantfair_alarm'::regclass::oid)) AS tables (relation)
    );
    v_era  tenantfair_era;
BEGIN
    IF NOT tenantfair_may_change_eras() THEN
        RETURN false;
    END IF;
    SELECT * INTO v_era FROM tenantfair_era ORDER BY newest DESC LIMIT 1;
    IF NOT FOUND THEN
        -- After a restore of some tables, the rows can be of any era.
        v_era.open := ARRAY (
            SELECT era FROM tenantfair_nudge
            UNION SELECT era FROM tenantfair_alarm WHERE coalesce(due_at, claimed_at) IS NOT NULL
            UNION VALUES (1), (0)
            ORDER BY 1 DESC
        );
        v_era.newest := v_era.open[1] + 1;
        INSERT INTO tenantfair_era VALUES (v_era.newest, pg_catalog.array_prepend(v_era.newest, v_era.open), c_deleted);
    -- After a crash, the server's statistics start again at zero.
    ELSIF abs(c_deleted - v_era.began) >= 100 + v_era.carried AND pg_catalog.cardinality(v_era.open) < c_most THEN
        UPDATE tenantfair_era
        SET newest = newest + 1, open = pg_catalog.array_prepend(newest + 1, open), began = c_deleted, carried = 0
        WHERE newest = v_era.newest;
    ELSE
        RETURN pg_catalog.cardinality(v_era.open) > 2;
    END IF;
    RETURN true;
END
$tenantfair_begin_era$;
