-- The queue of the runs that a write has queued. Null stands for any queue.
ALTER TABLE tenantfair_pending ADD COLUMN queue_name text;
