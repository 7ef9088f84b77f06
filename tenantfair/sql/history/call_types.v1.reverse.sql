DROP TYPE tenantfair_call, tenantfair_inspection, tenantfair_outcome, tenantfair_set;
