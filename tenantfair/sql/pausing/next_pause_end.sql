-- The seconds from `now` until the next pause of a tenant ends, or null.
SELECT date_part('epoch', tenantfair_next_pause_end()) - date_part('epoch', %(now)s::timestamptz)
