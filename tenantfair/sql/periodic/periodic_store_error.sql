-- Records why an entry cannot be fired, or with null that it can again.
INSERT INTO tenantfair_periodictick (name, schedules, last_error)
VALUES (%(name)s, '{}', %(last_error)s)
ON CONFLICT (name) DO UPDATE SET last_error = excluded.last_error
