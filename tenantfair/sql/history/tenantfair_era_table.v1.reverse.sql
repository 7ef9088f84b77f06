ALTER TABLE tenantfair_nudge DROP COLUMN era;
ALTER TABLE tenantfair_alarm DROP COLUMN era;
DROP TABLE tenantfair_era;
