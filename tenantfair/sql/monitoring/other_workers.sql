-- Counts the other workers that claim runs, by their queues, by whether they listen and have a free thread, and by
-- the seconds since their last report. `has_older` says that one of them has started before this one, or that this
-- one has no row.
SELECT
    other.queues::text AS queues,
    other.is_listening IS TRUE AS is_listening,
    other.busy < other.threads AS has_room,
    ceil(extract(epoch FROM statement_timestamp() - other.seen_at))::integer AS age,
    count(*) AS workers,
    bool_or(((other.started_at, other.id) < (own.started_at, own.id)) IS NOT FALSE) AS has_older
FROM tenantfair_workerstatus AS other
LEFT JOIN tenantfair_workerstatus AS own ON own.id = %(id)s
WHERE other.id <> %(id)s AND NOT other.is_draining AND other.seen_at > statement_timestamp() - %(silence)s
GROUP BY 1, 2, 3, 4
