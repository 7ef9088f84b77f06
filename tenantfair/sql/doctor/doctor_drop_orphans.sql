-- Deletes the ring positions that have no partition. The repair has locked them and set their counts to 0. If such a
-- scope has runs, it then gets a partition and a new position.
DELETE FROM tenantfair_schedule AS schedule
WHERE schedule.scope_key = ANY (%(scopes)s::text[])
    AND schedule.unfinished_count = 0
    AND NOT EXISTS (
        SELECT
        FROM tenantfair_partition AS part
        WHERE part.scope_key = schedule.scope_key
    )
RETURNING schedule.scope_key, schedule.ring_position, NULL::bigint
