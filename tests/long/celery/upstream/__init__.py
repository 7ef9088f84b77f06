"""Runs Celery's own integration tests on tenantfair: `make test-celery`."""
