"""The project of `site_0_11_0`, which now also uses what tenantfair 0.12.0 added."""

import serving

serving.LATER_SETTINGS |= {"QUEUE_RATES": {"exports": "6000/m"}}

# ruff: noqa: E402
import site_0_11_0
from site_0_11_0 import *  # noqa: F403
from site_0_11_0 import convert, site_0_3_0

from tenantfair import policy

site_0_3_0.MANAGE = site_0_3_0.MANAGE.replace(site_0_11_0.__name__, __name__)


def populate():
    """Also leave a run with metadata, whose tenant has its own rate in its queue."""
    sent = site_0_11_0.populate()
    policy.configure("metered", queue_rates={"exports": "600/m"})
    convert.using(tenant="metered", queue_name="exports", metadata={"language": "de"}).enqueue()
    return sent


site_0_3_0.FINISHED |= {"metered": ["done", "is completed"]}
