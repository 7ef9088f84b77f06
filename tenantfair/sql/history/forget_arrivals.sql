-- Undoes record_arrivals. 0.2.0 would keep the time through later moves, where it no longer holds.
UPDATE tenantfair_partition SET move_state = move_state - 'arrived_at' WHERE move_state ? 'arrived_at';
