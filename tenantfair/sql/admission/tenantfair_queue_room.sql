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

-- The free slots of one tenant under its cap in one queue, whose default is p_cap.
CREATE OR REPLACE FUNCTION tenantfair_queue_slots(p_scope text, p_queue text, p_cap integer)
    RETURNS integer
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_queue_slots$
BEGIN
    RETURN (
        SELECT own.cap - cardinality(ARRAY (
            SELECT true FROM tenantfair_admitted(p_scope) AS admitted WHERE admitted.queue_name = p_queue LIMIT own.cap
        ))
        FROM (
            SELECT tenantfair_queue_cap((SELECT queue_caps FROM tenantfair_partition WHERE scope_key = p_scope), p_queue, p_cap)
            OFFSET 0
        ) AS own (cap)
    );
END
$tenantfair_queue_slots$;

-- A tenant's cap in one queue: its override in p_own, or else the default. A queue without a default has no cap.
CREATE OR REPLACE FUNCTION tenantfair_queue_cap(p_own jsonb, p_queue text, p_default integer)
    RETURNS integer
    LANGUAGE sql
    IMMUTABLE
AS $tenantfair_queue_cap$
    SELECT CASE WHEN p_default IS NOT NULL THEN coalesce((p_own -> p_queue)::integer, p_default) END
$tenantfair_queue_cap$;

-- Whether a claim could use these caps by queue. Null stands for none.
CREATE OR REPLACE FUNCTION tenantfair_queue_caps_are_well_formed(p_caps jsonb)
    RETURNS boolean
    LANGUAGE sql
    IMMUTABLE
AS $tenantfair_queue_caps_are_well_formed$
    SELECT p_caps IS NULL OR jsonb_typeof(p_caps) = 'object'
        AND NOT p_caps @? 'strict $.* ? (@.type() != "number" || @ < 1 || @ > 2147483647)'::jsonpath
$tenantfair_queue_caps_are_well_formed$;
