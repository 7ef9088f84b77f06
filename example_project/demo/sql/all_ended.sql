-- Whether every run has finished or is poisoned.
SELECT NOT EXISTS (SELECT FROM tenantfair_run WHERE finished_at IS NULL AND poisoned_at IS NULL)
