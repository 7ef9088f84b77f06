-- Whether that many runs are in progress.
SELECT count(*) >= %s FROM tenantfair_run WHERE claim_token IS NOT NULL
