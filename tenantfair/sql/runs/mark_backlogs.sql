-- Marks new runs of each scope, up to the first whose runs do not fit beside those of open transactions. Returns that.
SELECT scope FROM unnest(%(scopes)s::text[], %(added)s::integer[], %(limits)s::bigint[]) AS wanted (scope, added, most)
WHERE NOT tenantfair_mark_backlog(scope, added, most)
LIMIT 1
