-- The queues that nudges name, but for those in p_except, an array or an object. One index lookup finds each.
CREATE OR REPLACE FUNCTION tenantfair_nudged_queues(p_except jsonb)
    RETURNS text[]
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_nudged_queues$
DECLARE
    v_queue  text := '';
    v_queues text[] := '{}';
BEGIN
    LOOP
        v_queue := (SELECT queue_name FROM tenantfair_nudge WHERE queue_name > v_queue ORDER BY queue_name LIMIT 1);
        EXIT WHEN v_queue IS NULL;
        CONTINUE WHEN p_except ? v_queue;
        v_queues := v_queues || v_queue;
    END LOOP;
    RETURN v_queues;
END
$tenantfair_nudged_queues$;
