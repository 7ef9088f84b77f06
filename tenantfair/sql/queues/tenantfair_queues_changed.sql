-- Refuses limits of queues that a claim could not read, and drops the end of a pause that is over. This also holds for
-- raw SQL too. No tenant needs a nudge, because a queue's limit parks none.
CREATE OR REPLACE FUNCTION tenantfair_queues_changed()
    RETURNS trigger
    LANGUAGE plpgsql
    SET search_path FROM CURRENT
AS $tenantfair_queues_changed$
BEGIN
    -- A value of the wrong type fails its cast.
    IF EXISTS (
        SELECT FROM jsonb_each(NEW.queue_limits)
        WHERE key = '' OR jsonb_typeof(value) <> 'object' OR (value -> 'cap')::integer < 1
            OR NOT tenantfair_rate_is_well_formed(value ->> 'rate', (value -> 'rate_micros')::bigint, (value -> 'burst')::integer)
    ) THEN
        RAISE EXCEPTION 'the queue limits are not valid'
            USING ERRCODE = 'check_violation', CONSTRAINT = 'tenantfair_policy_options', TABLE = 'tenantfair_policy';
    END IF;
    NEW.queue_pause_ends := NEW.queue_pause_ends - ARRAY (
        SELECT key FROM jsonb_each_text(NEW.queue_pause_ends)
        WHERE (NEW.paused_queues ? key AND isfinite(value::timestamptz)) IS NOT TRUE
    );
    RETURN NEW;
END
$tenantfair_queues_changed$;

CREATE OR REPLACE TRIGGER tenantfair_queues_changed
    BEFORE INSERT OR UPDATE OF queue_limits, paused_queues, queue_pause_ends ON tenantfair_policy
    FOR EACH ROW
    EXECUTE FUNCTION tenantfair_queues_changed();
