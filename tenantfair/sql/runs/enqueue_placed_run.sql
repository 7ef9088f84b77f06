-- Does what enqueue_run does, on one of many databases. It also returns no row if the others must be asked first: for
-- a tenant that is unknown here, or for an id that the caller has chosen for a tenant that has moved.
--
-- It is a statement of its own, so that a project with one database does not pay for parsing the condition.

{{ insert_run }}
WHERE EXISTS (
    SELECT FROM tenantfair_placement(ARRAY[%(tenant_id)s::text])
    WHERE NOT %(is_id_given)s::boolean OR (num_nonnulls(moved_to, moving_from, held_on) = 0 AND received = '{}')
)
    AND tenantfair_has_room(%(tenant_id)s, %(default_quota)s)
ON CONFLICT (run_id) DO NOTHING
RETURNING enqueued_at
