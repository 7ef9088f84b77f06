-- What has been recorded since a snapshot.
SELECT xid::text::bigint, to_json(began) #>> '{}', kind, data::text
FROM tenantfair_certify_journal
WHERE NOT pg_visible_in_snapshot(xid, %(seen)s::pg_snapshot)
ORDER BY number
