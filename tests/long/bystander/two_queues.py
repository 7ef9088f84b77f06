"""The settings of workers in a project with a queue for slow work."""

from tests.long.processes.settings import *  # noqa: F403

TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": ["default", "slow"]}}
