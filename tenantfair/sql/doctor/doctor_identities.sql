-- The identity columns of these tables that the role may examine: table, column, sequence, the last number that was
-- handed out, and a query for the highest number in use.
SELECT
    numbered.name,
    identity.attname,
    sequence,
    coalesce(pg_sequence_last_value(sequence::regclass), 0),
    format('SELECT coalesce(max(%%I), 0) FROM %%s', identity.attname, identity.attrelid::regclass)
FROM unnest(%(tables)s::text[]) AS numbered (name)
JOIN pg_attribute AS identity
    ON identity.attrelid = to_regclass(numbered.name) AND identity.attidentity <> '' AND NOT identity.attisdropped
CROSS JOIN pg_get_serial_sequence(numbered.name, identity.attname) AS sequence
WHERE has_column_privilege(identity.attrelid, identity.attnum, 'SELECT')
    AND has_sequence_privilege(sequence, 'USAGE, SELECT')
ORDER BY numbered.name, identity.attname
