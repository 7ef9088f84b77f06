"""The same scenarios on Celery with Redis and on tenantfair."""
