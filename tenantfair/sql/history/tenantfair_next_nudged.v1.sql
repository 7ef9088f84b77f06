-- The first position in (p_after, p_until] that has a nudge for one of p_queues (null: for any). Each lookup ends
-- before the best position so far, so a walk does not read the same dead entries at every step.
CREATE OR REPLACE FUNCTION tenantfair_next_nudged(p_after bigint, p_until bigint, p_queues text[], p_eras bigint[])
    RETURNS bigint
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_next_nudged$
DECLARE
    v_era   bigint;
    v_queue text;
    v_found bigint;
    v_next  bigint;
BEGIN
    FOREACH v_era IN ARRAY p_eras LOOP
        FOREACH v_queue IN ARRAY ''::text || p_queues LOOP
            IF p_queues IS NULL THEN
                SELECT ring_position INTO v_found FROM tenantfair_nudge
                WHERE era = v_era AND num_nulls(era) = 0 AND ring_position > p_after AND ring_position <= p_until
                ORDER BY ring_position LIMIT 1;
            ELSE
                SELECT ring_position INTO v_found FROM tenantfair_nudge
                WHERE era = v_era AND queue_name = v_queue AND ring_position > p_after AND ring_position <= p_until
                ORDER BY ring_position LIMIT 1;
            END IF;
            IF v_found = p_after + 1 THEN
                RETURN v_found;
            ELSIF FOUND THEN
                v_next := v_found;
                p_until := v_found - 1;
            END IF;
        END LOOP;
    END LOOP;
    RETURN v_next;
END
$tenantfair_next_nudged$;
