-- The latest entries of the history for each given tenant, the latest first. A null key asks for those of no tenant.
-- The tenant stays in each order, which only the index by tenant has.
SELECT wanted.scope_key, entry.at, entry.actor, entry.action, entry.before::text, entry.after::text
FROM unnest(%(scope_keys)s::text[]) AS wanted (scope_key)
CROSS JOIN LATERAL (
    (
        SELECT * FROM tenantfair_auditentry WHERE scope_key BETWEEN wanted.scope_key AND wanted.scope_key
        ORDER BY scope_key DESC, at DESC, id DESC LIMIT %(entries)s
    )
    UNION ALL
    (
        SELECT * FROM tenantfair_auditentry WHERE scope_key IS NULL AND wanted.scope_key IS NULL
        ORDER BY scope_key DESC, at DESC, id DESC LIMIT %(entries)s
    )
) AS entry
WHERE entry.action IN ('policy', 'limits', 'pause_reason', 'pause_again')
ORDER BY entry.at DESC, entry.id DESC
