-- Takes the lock that an insert would take. If the whole table is locked, no tenant is then mistaken for the cause.
LOCK TABLE tenantfair_run IN ROW EXCLUSIVE MODE
