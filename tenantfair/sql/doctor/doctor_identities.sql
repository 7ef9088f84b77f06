-- The identity columns of these tables that the role may examine: table, column, sequence, and a query for the last
-- number that was handed out and the highest in use. It reads the sequence after it has taken its snapshot, so that a
-- row inserted meanwhile does not look like a number that the sequence has yet to reach.
SELECT
    numbered.name,
    identity.attname,
    sequence,
    format(
        'SELECT coalesce(pg_sequence_last_value(%%L::regclass), 0), coalesce(max(%%I), 0) FROM %%s',
        sequence, identity.attname, identity.attrelid::regclass
    )
FROM unnest(%(tables)s::text[]) AS numbered (name)
JOIN pg_attribute AS identity
    ON identity.attrelid = to_regclass(numbered.name) AND identity.attidentity <> '' AND NOT identity.attisdropped
CROSS JOIN pg_get_serial_sequence(numbered.name, identity.attname) AS sequence
WHERE has_column_privilege(identity.attrelid, identity.attnum, 'SELECT')
    AND has_sequence_privilege(sequence, 'USAGE, SELECT')
ORDER BY numbered.name, identity.attname
