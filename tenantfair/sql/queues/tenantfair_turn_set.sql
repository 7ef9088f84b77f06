-- The queues with which a claim for p_queues (null: all) takes turns in the set of p_queue. They also name the cursor.
--
-- Where slots are shared, a tenant's live claims count in all of p_queues, as they would without any limit. The array
-- then lists those too, in a form that is no queue's name: '' for all queues, or else tenantfair_only_counted.
CREATE OR REPLACE FUNCTION tenantfair_turn_set(p_queue text, p_queues text[], p_policy tenantfair_policy)
    RETURNS text[]
    LANGUAGE plpgsql
    IMMUTABLE
AS $tenantfair_turn_set$
DECLARE
    c_own CONSTANT text[] := tenantfair_queue_set(p_queue, p_queues, p_policy.queue_limits);
BEGIN
    RETURN CASE
        WHEN p_policy.share <> 'slots' OR c_own IS NULL OR c_own = '{}' OR NOT p_policy.queue_limits ?| p_queues THEN c_own
        WHEN p_queues IS NULL THEN ''::text || c_own
        ELSE c_own || ARRAY (SELECT tenantfair_only_counted(name) FROM unnest(p_queues) AS name)
    END;
END
$tenantfair_turn_set$;

-- The entry for a queue whose live claims count, but whose runs the set does not serve. Stored cursors have these.
CREATE OR REPLACE FUNCTION tenantfair_only_counted(p_queue text) RETURNS text LANGUAGE sql IMMUTABLE
AS $tenantfair_only_counted$ SELECT E'\t' || p_queue $tenantfair_only_counted$;
