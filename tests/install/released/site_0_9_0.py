"""The project of `site_0_8_0`, which now also uses what tenantfair 0.9.0 added."""

import serving

serving.LATER_SETTINGS |= {"WAIT_FOR_SCHEMA": True}

# ruff: noqa: E402
import site_0_8_0
from site_0_8_0 import *  # noqa: F403
from site_0_8_0 import site_0_3_0

site_0_3_0.MANAGE = site_0_3_0.MANAGE.replace(site_0_8_0.__name__, __name__)
