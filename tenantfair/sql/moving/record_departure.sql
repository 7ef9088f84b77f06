-- Records when tenants have left this database, after the commit of their markers. So a session that has seen a tenant
-- without its marker has looked before that time. The last ten times are kept.
UPDATE tenantfair_partition
SET move_state = (move_state - 'leaving') || jsonb_build_object('left_at', jsonb_path_query_array(
    coalesce(move_state -> 'left_at', '[]') || to_jsonb(greatest(clock_timestamp(), %(not_before)s::timestamptz)),
    '$[last - 9 to last]'
))
WHERE scope_key = ANY (%(scope_keys)s::text[]) AND move_state ? 'leaving'
