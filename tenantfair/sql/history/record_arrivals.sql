-- Gives a time of arrival to the tenants that 0.2.0 has moved here, which recorded none. updated_at is no earlier than
-- the end of the move. A partition that is locked is left to a later tick.
UPDATE tenantfair_partition
SET move_state = move_state || jsonb_build_object('arrived_at', updated_at)
WHERE scope_key IN (
    SELECT scope_key
    FROM tenantfair_partition
    WHERE move_state ? 'received' AND NOT move_state ? 'arrived_at' AND num_nonnulls(moved_to, moving_from) = 0
    FOR NO KEY UPDATE SKIP LOCKED
);
