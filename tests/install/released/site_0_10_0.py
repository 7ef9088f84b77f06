"""The project of `site_0_9_1`, with the settings of the quick start of tenantfair 0.10.0."""

import serving

serving.LATER_SETTINGS |= {"DEFAULTS": "0.9"}

# ruff: noqa: E402
import site_0_9_1
from site_0_9_1 import *  # noqa: F403
from site_0_9_1 import site_0_3_0

site_0_3_0.MANAGE = site_0_3_0.MANAGE.replace(site_0_9_1.__name__, __name__)
