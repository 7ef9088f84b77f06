-- For each foreign key to a table: the referring table, and a query for those of the keys $IDS that it refers to.
SELECT
    reference.conrelid::regclass::text,
    format(
        'SELECT own.%%1$I FROM %%2$s AS own WHERE own.%%1$I = ANY ($IDS) AND EXISTS (SELECT FROM %%3$s AS host WHERE %%4$s)',
        %(key)s::text,
        reference.confrelid::regclass,
        reference.conrelid::regclass,
        string_agg(format('host.%%I = own.%%I', host.attname, own.attname), ' AND ')
    )
FROM pg_constraint AS reference
CROSS JOIN unnest(reference.conkey, reference.confkey) AS pair (host, own)
JOIN pg_attribute AS host ON host.attrelid = reference.conrelid AND host.attnum = pair.host
JOIN pg_attribute AS own ON own.attrelid = reference.confrelid AND own.attnum = pair.own
WHERE reference.contype = 'f' AND reference.conparentid = 0 AND reference.confrelid = %(table)s::regclass
GROUP BY reference.oid, reference.conrelid, reference.confrelid
