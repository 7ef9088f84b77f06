-- A tenant's pauses in queues are in `queue_pauses`, as {"sync": {"until": TIME}}. The time is "infinity" if only a resume
-- ends the pause. A task's hold also has "held_for": for how many seconds holds have followed one another, up to that time.
--
-- No timer ends such a pause, and its entry stays. Claims compare the time with their clock, and parking sets an alarm.

-- The time before which none of the tenant's runs starts in the queue. It may be past, or null.
CREATE OR REPLACE FUNCTION tenantfair_resumes_at(p_pauses jsonb, p_queue text)
    RETURNS timestamptz
    LANGUAGE sql
    STABLE
AS $tenantfair_resumes_at$
    SELECT (p_pauses -> p_queue ->> 'until'::text)::timestamptz
$tenantfair_resumes_at$;

-- Whether a claim and Python can both read these pauses.
CREATE OR REPLACE FUNCTION tenantfair_queue_pauses_are_well_formed(p_pauses jsonb)
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
    SET search_path FROM CURRENT
AS $tenantfair_queue_pauses_are_well_formed$
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM jsonb_each(p_pauses) AS pause
        WHERE (
            pause.value ->> 'until'::text
                ~ '^(infinity|[2-8][0-9]{3}-[0-9]{2}-[0-9]{2}T([01][0-9]|2[0-3])(:[0-5][0-9]){2}([.][0-9]+)?[+-][0-9]{2}:[0-9]{2})$'
            AND (pause.value ->> 'until'::text)::timestamptz IS NOT NULL
            AND NOT pause.value @? '$.held_for ? (@.type() != "number" || @ < 0)'::jsonpath
        ) IS NOT TRUE
    );
EXCEPTION WHEN data_exception THEN
    RETURN false;
END
$tenantfair_queue_pauses_are_well_formed$;
