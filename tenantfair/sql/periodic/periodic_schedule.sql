-- What decides the ticks of a row, as text. That of a cron expression ends with the zone.
CASE WHEN cron = '' THEN every::text ELSE left(cron, %(longest_cron)s) || ' ' || coalesce(nullif(timezone, ''), %(zone)s) END
