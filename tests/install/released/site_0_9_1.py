"""The project of `site_0_9_0`. tenantfair 0.9.1 added no option."""

import site_0_9_0
from site_0_9_0 import *  # noqa: F403
from site_0_9_0 import site_0_3_0

site_0_3_0.MANAGE = site_0_3_0.MANAGE.replace(site_0_9_0.__name__, __name__)
