"""The same service on a FIFO queue, which the demo and the replay compare with.

This engine refuses tenant ids, so only a run's arguments say whose it is.
"""

from example_project.settings import *  # noqa: F403

TENANTFAIR = {"TENANT_MODE": "none", "ENGINE": "fifo"}
