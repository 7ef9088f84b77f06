-- The queues that nudges name, but for those in p_except, an array or an object. One lookup in each era finds each.
CREATE OR REPLACE FUNCTION tenantfair_nudged_queues(p_except jsonb)
    RETURNS text[]
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_nudged_queues$
DECLARE
    c_eras   CONSTANT bigint[] := tenantfair_eras();
    v_queue  text := '';
    v_queues text[] := '{}';
BEGIN
    LOOP
        v_queue := (
            SELECT min((
                SELECT queue_name FROM tenantfair_nudge WHERE era = open.era AND queue_name > v_queue ORDER BY queue_name LIMIT 1
            ))
            FROM unnest(c_eras) AS open (era)
        );
        EXIT WHEN v_queue IS NULL;
        CONTINUE WHEN p_except ? v_queue;
        v_queues := v_queues || v_queue;
    END LOOP;
    RETURN v_queues;
END
$tenantfair_nudged_queues$;
