-- Deletes the buckets of one width that no chart shows any more. Rows that another worker is deleting are skipped.
WITH failures AS (
    DELETE FROM tenantfair_failurebucket WHERE ctid = ANY (ARRAY (
        SELECT ctid FROM tenantfair_failurebucket
        WHERE seconds = %(seconds)s AND start < statement_timestamp() - %(kept)s
        FOR UPDATE SKIP LOCKED
    ))
)
DELETE FROM tenantfair_activitybucket WHERE ctid = ANY (ARRAY (
    SELECT ctid FROM tenantfair_activitybucket
    WHERE seconds = %(seconds)s AND start < statement_timestamp() - %(kept)s
    FOR UPDATE SKIP LOCKED
))
