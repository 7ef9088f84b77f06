"""The settings of the worker in test_incidents.py."""

from tests.settings import *  # noqa: F403

TENANTFAIR = {
    "DEFAULT_MAX_ACTIVE_RUNS": 10,
    "MAX_ATTEMPTS": 2,
    "POLL_INTERVAL": 0.2,
    "PERIODIC": {
        "digest": {
            "task": "tests.admin.browser.incident_tasks.work",
            "every": 1,
            "tenants": "tests.admin.browser.incident_tasks.customers",
        }
    },
}
