-- Whether a member breaks the rule of the roster, or would with work that can start by p_until.
CREATE OR REPLACE FUNCTION tenantfair_is_unlisted(
    p_scope text, p_until timestamptz, p_policy tenantfair_policy, p_now timestamptz, p_expired_before timestamptz
)
    RETURNS boolean
    LANGUAGE plpgsql
    STABLE
AS $tenantfair_is_unlisted$
DECLARE
    c_member CONSTANT tenantfair_partition := (SELECT part FROM tenantfair_partition AS part WHERE part.scope_key = p_scope);
BEGIN
    IF c_member.group_key IS NULL THEN
        RETURN false;
    END IF;
    RETURN tenantfair_holds_slots(p_scope) AND NOT EXISTS (
        SELECT FROM tenantfair_roster WHERE group_key = c_member.group_key AND scope_key = p_scope AND holds_slots
    ) OR p_scope <> c_member.group_key AND EXISTS (
        SELECT FROM tenantfair_tenant_work(c_member, p_policy, p_now, p_expired_before) AS work
        WHERE work.ready_at <= p_until AND NOT EXISTS (
            SELECT FROM tenantfair_roster AS entry
            WHERE entry.group_key = c_member.group_key AND entry.scope_key = p_scope AND num_nulls(entry.scope_key) = 0
                AND CASE
                    -- An edit that lifts a limit enlists only the members whose rows have a reason.
                    WHEN entry.line IS NULL THEN entry.claimed_at < p_expired_before OR entry.ready_at <= greatest(
                        p_now, CASE WHEN entry.reason IS NULL THEN work.due_at ELSE work.ready_at END
                    )
                    ELSE entry.is_queued <= work.is_queued AND (entry.queue_name IN ('', work.queue_name)) IS NOT FALSE
                END
        )
    );
END
$tenantfair_is_unlisted$;
