-- The seconds from `now` until the next pause of a tenant or a queue ends, or null.
SELECT date_part('epoch', least(tenantfair_next_pause_end(), tenantfair_next_queue_resume()))
    - date_part('epoch', %(now)s::timestamptz)
