-- Every outcome of a member updates its batch's row, so the pages keep room for new versions.
ALTER TABLE tenantfair_batch SET (fillfactor = 50, vacuum_truncate = off);
