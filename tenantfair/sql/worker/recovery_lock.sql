-- Keeps claims out until the transaction ends. The row lock is a write, so the commit waits for synchronous standbys.
SELECT true FROM tenantfair_policy WHERE id = 1 FOR NO KEY UPDATE
