-- Inserts the initial policy row if there is none. It checks first, because ON CONFLICT alone would wait for a
-- transaction that is updating the row.
INSERT INTO tenantfair_policy (id)
SELECT 1
WHERE NOT EXISTS (
    SELECT
    FROM tenantfair_policy
    WHERE id = 1
)
ON CONFLICT DO NOTHING
