-- Checks the rule of parking for the next p_limit tenants with unfinished runs after position p_after. `lost` names
-- those with work that can start and neither a nudge nor a due alarm, and the members that their group's roster lacks.
-- Only a write past the triggers causes either.
-- `last` is where to go on, and null at the end of the ring.
-- Workers ask this between claims. It takes no lock and changes no row.
CREATE OR REPLACE FUNCTION tenantfair_find_lost(
    p_now timestamptz, p_after bigint, p_limit integer, OUT last bigint, OUT lost text[]
)
    LANGUAGE plpgsql
    STABLE
    SET search_path FROM CURRENT
    SET plan_cache_mode = force_generic_plan
    SET enable_seqscan = off
    SET enable_bitmapscan = off
    SET enable_hashjoin = off
    SET enable_mergejoin = off
    SET enable_memoize = off
    SET jit = off
AS $tenantfair_find_lost$
DECLARE
    c_policy CONSTANT tenantfair_policy :=
        (SELECT policy FROM tenantfair_policy AS policy WHERE policy.id = 1 AND policy.admission_mode = 'tenant_fair');
    c_cutoff CONSTANT timestamptz :=
        tenantfair_cutoff(c_policy.lease_recovery, p_now - make_interval(secs => c_policy.lease_seconds));
    c_eras   CONSTANT bigint[] := tenantfair_eras();
BEGIN
    WITH stretch AS MATERIALIZED (
        SELECT ring_position, scope_key FROM tenantfair_schedule
        WHERE in_ring AND ring_position > p_after AND c_policy.id IS NOT NULL
        ORDER BY ring_position LIMIT p_limit
    ),
    turn AS MATERIALIZED (
        SELECT
            turn.*,
            array_agg(stretch.scope_key) AS members,
            (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = turn.scope_key) AS tenant
        FROM stretch CROSS JOIN tenantfair_turn_of(stretch.scope_key) AS turn
        GROUP BY turn.ring_position, turn.scope_key
    )
    SELECT
        (SELECT max(ring_position) FROM stretch HAVING count(*) = p_limit),
        ARRAY (
            SELECT turn.scope_key
            FROM turn
            WHERE (
                SELECT true
                FROM (
                    SELECT * FROM (SELECT * FROM tenantfair_tenant_work(turn.tenant, c_policy, p_now, c_cutoff) OFFSET 0) AS own
                    WHERE (turn.tenant).group_key IS NULL
                    UNION ALL
                    SELECT * FROM tenantfair_work_in_group(turn.tenant, turn.members, c_policy, p_now, c_cutoff)
                    WHERE (turn.tenant).group_key IS NOT NULL
                    OFFSET 0
                ) AS work
                WHERE work.ready_at <= p_now
                    AND tenantfair_next_nudged(turn.ring_position - 1, turn.ring_position, ARRAY[work.queue_name], c_eras) IS NULL
                LIMIT 1
            ) AND (
                SELECT true
                FROM (SELECT * FROM tenantfair_alarm WHERE ring_position = turn.ring_position OFFSET 0) AS alarm
                WHERE alarm.era = ANY (c_eras) AND (alarm.due_at <= p_now OR alarm.claimed_at < c_cutoff)
                LIMIT 1
            ) IS NULL
            UNION
            SELECT member.scope_key FROM turn CROSS JOIN unnest(turn.members) AS member (scope_key)
            WHERE (turn.tenant).group_key IS NOT NULL AND tenantfair_is_unlisted(member.scope_key, p_now, c_policy, p_now, c_cutoff)
        )
    INTO last, lost;
    IF lost <> '{}' THEN
        -- A write that overlapped a change of the tenant's parent left its row at the former position. That is no
        -- loss: parking follows the tenant that a row names.
        lost := ARRAY (
            SELECT unnest(lost)
            EXCEPT
            SELECT unnest(ARRAY[turn.scope_key, written.scope_key])
            FROM (
                SELECT ring_position, scope_key FROM tenantfair_nudge WHERE era = ANY (c_eras) AND num_nulls(era) = 0
                UNION
                SELECT ring_position, scope_key FROM tenantfair_due_alarms(p_now, c_cutoff, NULL)
            ) AS written
            CROSS JOIN tenantfair_turn_of(written.scope_key) AS turn
            WHERE turn.ring_position <> written.ring_position
            ORDER BY 1
        );
    END IF;
END
$tenantfair_find_lost$;
