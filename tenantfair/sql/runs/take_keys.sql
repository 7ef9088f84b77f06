-- Gives this transaction's debounced runs their keys now, instead of at its commit.
DO $take_keys$
BEGIN
    SET CONSTRAINTS tenantfair_debounce IMMEDIATE;
    SET CONSTRAINTS tenantfair_debounce DEFERRED;
END
$take_keys$
