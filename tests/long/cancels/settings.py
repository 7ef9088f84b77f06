"""The settings of workers with three queues."""

from tests.long.processes.settings import *  # noqa: F403

TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": []}}
