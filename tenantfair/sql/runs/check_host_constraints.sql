-- Checks the project's deferred foreign keys now, against the rows that a pruning deletes, and defers them again.
--
-- SET CONSTRAINTS ALL would apply the caller's deltas and lock those counts. Constraint names are unique only per
-- table, so a name shared with a constraint that is not deferrable is left to the commit.

DO $check_host_constraints$
DECLARE
    v_names text;
BEGIN
    WITH RECURSIVE reached AS (
        SELECT unnest(ARRAY['tenantfair_run', 'tenantfair_batch']::regclass[])::oid AS relation
        UNION
        SELECT reference.conrelid
        FROM pg_constraint AS reference
        JOIN reached
            ON reached.relation = reference.confrelid
        WHERE reference.contype = 'f'
    )
    SELECT string_agg(DISTINCT format('%I.%I', namespace.nspname, foreign_key.conname), ', ')
    INTO v_names
    FROM pg_constraint AS foreign_key
    JOIN reached
        ON reached.relation = foreign_key.confrelid
    JOIN pg_namespace AS namespace
        ON namespace.oid = foreign_key.connamespace
    WHERE foreign_key.contype = 'f'
        AND foreign_key.condeferred
        AND has_schema_privilege(namespace.oid, 'USAGE')
        AND NOT EXISTS (
            SELECT
            FROM pg_constraint AS namesake
            WHERE namesake.conname = foreign_key.conname
                AND namesake.connamespace = foreign_key.connamespace
                AND NOT namesake.condeferrable
        );

    IF v_names IS NOT NULL THEN
        EXECUTE 'SET CONSTRAINTS ' || v_names || ' IMMEDIATE';
        EXECUTE 'SET CONSTRAINTS ' || v_names || ' DEFERRED';
    END IF;
END
$check_host_constraints$
