"""The project of `site_0_7_0`, which now also uses what tenantfair 0.8.0 added."""

import serving

serving.LATER_SETTINGS |= {
    "RESERVE": "small",
    "METRICS_BY_TASK": True,
    "QUEUE_MAX_WAIT": {"default": "1h"},
    "QUEUE_TURNS": ["slow"],
}

# ruff: noqa: E402
import site_0_7_0
from site_0_7_0 import *  # noqa: F403
from site_0_7_0 import site_0_3_0

site_0_3_0.MANAGE = site_0_3_0.MANAGE.replace(site_0_7_0.__name__, __name__)
