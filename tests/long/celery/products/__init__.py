"""Switches real Celery products to tenantfair by the steps of docs/celery.md: `make test-products`.

A product's folder has its `requirements.txt`, its `settings.py` on Redis, `celery.py` with its app and tenant
function, and `flows.py`, in which two tenants use it.
"""
