"""A project that only installs the schema of its release."""

import serving

serving.configure(__name__, TENANTFAIR={"DEFAULT_MAX_ACTIVE_RUNS": 10})

# ruff: noqa: E402
from django.core.management import call_command

from tenantfair import policy


def install():
    call_command("migrate", "tenantfair", verbosity=0)
    policy.synchronize()
