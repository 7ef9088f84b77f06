-- The clock, without a zone, because Django drops it when USE_TZ is off.
SELECT clock_timestamp() AT TIME ZONE 'UTC', tenantfair_has_batches()
