"""Helpers for tests that read this process's metrics."""

from tenantfair.metrics import by_task, store


def reset_metrics():
    by_task.take()
    store.take()
