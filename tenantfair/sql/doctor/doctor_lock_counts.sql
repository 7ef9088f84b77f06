-- Locks the counts of the given scopes, in the order in which commits take them. A transaction that changes a count
-- holds its row until it ends, so under these locks a new statement sees exactly the runs that are counted.
SELECT schedule.scope_key
FROM tenantfair_schedule AS schedule
WHERE schedule.scope_key = ANY (%(scopes)s::text[])
ORDER BY schedule.scope_key
FOR NO KEY UPDATE
