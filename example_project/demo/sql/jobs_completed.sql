-- Whether that many jobs have completed.
SELECT count(*) >= %s FROM tenantfair_run WHERE args ->> 0 <> '' AND status = 'completed'
