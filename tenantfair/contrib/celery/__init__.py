"""Runs a project's Celery tasks, unchanged, as tenantfair runs.

    CELERY_BROKER_URL = "tenantfair://"
    TENANTFAIR["CELERY"] = {"APP": "shop.celery.app"}

Publishing a message inserts a run. An attempt hands the stored message to Celery's own tracer, so Celery
calls the task, its hooks and its signals, and decides about retries.
"""
