-- How many rows and calls have been recorded, and whether any row was lost.
SELECT
    (SELECT CASE WHEN is_called THEN last_value ELSE 0 END FROM tenantfair_certify_rows) AS rows,
    (SELECT CASE WHEN is_called THEN last_value ELSE 0 END FROM tenantfair_certify_calls) AS calls,
    (SELECT is_called FROM tenantfair_certify_lost) AS lost
