-- The set of queues at whose cursor a claim for p_queues (null: all) serves p_queue. A limited queue is a set of its
-- own. Below tenantfair_claim_queues, null stands for all queues that have no limit.
CREATE OR REPLACE FUNCTION tenantfair_queue_set(p_queue text, p_queues text[], p_limits jsonb)
    RETURNS text[]
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_queue_set$
BEGIN
    RETURN CASE
        WHEN p_limits ? p_queue THEN ARRAY[p_queue]
        WHEN p_queues IS NOT NULL THEN ARRAY (SELECT name FROM unnest(p_queues) AS name WHERE NOT p_limits ? name)
    END;
END
$tenantfair_queue_set$;
