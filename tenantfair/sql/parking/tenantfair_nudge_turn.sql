-- A write that only queues runs nudges only their queues, so that the claims of other queues need not visit its tenants.
-- The empty name stands for all queues, and is always safe.

-- Nudges the position at which a tenant takes its turn for p_queues. A busy group is nudged for all queues: the member
-- may just be leaving it, and at a borrower only such a nudge makes a claim look for that.
CREATE OR REPLACE FUNCTION tenantfair_nudge_turn(p_position bigint, p_scope text, p_queues jsonb)
    RETURNS void
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_nudge_turn$
BEGIN
    IF NOT p_queues ? ''::text THEN
        IF tenantfair_needs_tidying(p_position) OR EXISTS (
            SELECT FROM tenantfair_roster
            WHERE group_key = (SELECT scope_key FROM tenantfair_schedule WHERE ring_position = p_position) AND holds_slots
        ) THEN
            p_queues := '[""]';
        END IF;
    END IF;
    INSERT INTO tenantfair_nudge (ring_position, scope_key, queue_name)
    SELECT p_position, p_scope, jsonb_array_elements_text(p_queues);
END
$tenantfair_nudge_turn$;

-- Adds a queue (null: all) to p_queues, a JSON array of the queues to nudge or null. Many queues become all, and so
-- does a name that might not fit into the index of the roster.
CREATE OR REPLACE FUNCTION tenantfair_with_queue(p_queues jsonb, p_queue text)
    RETURNS jsonb
    LANGUAGE sql
    STABLE
AS $tenantfair_with_queue$
    SELECT CASE
        WHEN p_queues ? ''::text OR p_queues ? p_queue THEN p_queues
        WHEN p_queue IS NULL OR octet_length(p_queue) > 1024 OR jsonb_array_length(p_queues) >= 16 THEN '[""]'::jsonb
        ELSE coalesce(p_queues, '[]'::jsonb) || pg_catalog.to_jsonb(p_queue)
    END
$tenantfair_with_queue$;

-- Whether the next nudge of a position must be for all queues, so that any claim parks it. Nudges would otherwise pile
-- up on a borrower, or in a queue that is full.
CREATE OR REPLACE FUNCTION tenantfair_needs_tidying(p_position bigint)
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
    SET search_path FROM CURRENT
    SET enable_bitmapscan = off
AS $tenantfair_needs_tidying$
BEGIN
    IF current_setting('transaction_isolation') = 'serializable'::text THEN
        -- To read the nudges would make the commits of different tenants conflict.
        RETURN true;
    END IF;
    RETURN EXISTS (
        SELECT FROM tenantfair_nudge
        WHERE era = ANY ((SELECT tenantfair_eras())::bigint[]) AND pg_catalog.num_nulls(era) = 0 AND ring_position = p_position
        OFFSET 62
    );
END
$tenantfair_needs_tidying$;
