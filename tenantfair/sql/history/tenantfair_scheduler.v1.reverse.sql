DROP TYPE
    tenantfair_claim_row, tenantfair_picked, tenantfair_pick, tenantfair_candidate, tenantfair_plan, tenantfair_visit,
    tenantfair_request;
DROP TABLE tenantfair_nudge, tenantfair_alarm, tenantfair_cursor;
ALTER TABLE tenantfair_pending DROP COLUMN due_at;
