"""The project of `site_0_9_1`, which now also uses what tenantfair 0.11.0 added."""

import serving

serving.LATER_SETTINGS |= {"QUEUE_CAPS": {"exports": 2}}

# ruff: noqa: E402
import site_0_9_1
from site_0_9_1 import *  # noqa: F403
from site_0_9_1 import convert, site_0_3_0

from tenantfair import policy

site_0_3_0.MANAGE = site_0_3_0.MANAGE.replace(site_0_9_1.__name__, __name__)


def populate():
    """Also leave a run with a time limit of its own, whose tenant has its own cap in its queue."""
    sent = site_0_9_1.populate()
    policy.configure("planned", queue_caps={"exports": 1})
    convert.using(tenant="planned", queue_name="exports", timeout="1h").enqueue()
    return sent


site_0_3_0.FINISHED |= {"planned": ["done", "is completed"]}
