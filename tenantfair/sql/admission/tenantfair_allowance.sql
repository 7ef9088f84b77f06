-- Admission: how many queued runs may start now. Caps, rates and pauses are decided in this folder and nowhere else.
--
-- The LANGUAGE sql functions of the claim have no SET clause, so PostgreSQL inlines them into the statement that
-- calls them. The PL/pgSQL ones serve options, and cost nothing where the option is not used.

-- Combines a pause, the free slots (null: no cap) and a token bucket (p_micros null: no rate).
--
-- The bucket is one time, at which it was empty; it gains a token every p_micros, up to p_burst. `opens_at` is when
-- there will be room if no transaction writes.
CREATE OR REPLACE FUNCTION tenantfair_allowance(
    p_paused boolean, p_free integer, p_micros bigint, p_burst integer, p_empty_at timestamptz, p_now timestamptz
)
    RETURNS TABLE (room integer, opens_at timestamptz, reason text)
    LANGUAGE sql
    STABLE
AS $tenantfair_allowance$
    SELECT
        CASE
            WHEN p_paused THEN 0
            WHEN p_micros IS NULL THEN coalesce(p_free, 2147483647)
            ELSE greatest(
                0, least(p_free, p_burst, floor(extract(epoch FROM p_now - p_empty_at) * 1000000 / p_micros))
            )::integer
        END,
        CASE
            WHEN p_paused OR p_free = 0 THEN 'infinity'
            ELSE coalesce(p_empty_at + p_micros * interval '1 microsecond', '-infinity')
        END,
        CASE
            WHEN p_paused THEN 'paused'
            WHEN p_free = 0 THEN 'at_cap'
            WHEN p_empty_at + p_micros * interval '1 microsecond' > p_now THEN 'rate_limited'
        END
$tenantfair_allowance$;
