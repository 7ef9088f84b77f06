"""The same service with a short lease and few attempts, so that a crash is over within seconds."""

from example_project.settings import *  # noqa: F403
from example_project.settings import TENANTFAIR

TENANTFAIR = {**TENANTFAIR, "LEASE_SECONDS": 4, "MAX_ATTEMPTS": 2}
