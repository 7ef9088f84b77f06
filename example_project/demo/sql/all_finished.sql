-- Whether no run is unfinished. The counts are exact, and cheaper to read than the runs.
SELECT NOT EXISTS (SELECT FROM tenantfair_schedule WHERE unfinished_count > 0)
