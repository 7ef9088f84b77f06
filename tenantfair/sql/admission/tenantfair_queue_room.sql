-- How many runs one tenant may admit in one queue, as far as the queue's own pause and cap go.
CREATE OR REPLACE FUNCTION tenantfair_queue_room(p_scope text, p_queue text, p_policy tenantfair_policy)
    RETURNS integer
    LANGUAGE sql
    STABLE
AS $tenantfair_queue_room$
    SELECT CASE
        WHEN p_policy.paused_queues ? p_queue THEN 0
        WHEN p_policy.queue_caps ? p_queue
            THEN tenantfair_queue_slots(p_scope, p_queue, (p_policy.queue_caps -> p_queue)::integer)
        ELSE 2147483647
    END
$tenantfair_queue_room$;

-- The free slots of one tenant under its cap in one queue.
CREATE OR REPLACE FUNCTION tenantfair_queue_slots(p_scope text, p_queue text, p_cap integer)
    RETURNS integer
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_queue_slots$
BEGIN
    RETURN p_cap - cardinality(ARRAY (
        SELECT true FROM tenantfair_admitted(p_scope) AS admitted WHERE admitted.queue_name = p_queue LIMIT p_cap
    ));
END
$tenantfair_queue_slots$;
