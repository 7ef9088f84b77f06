"""Settings of both sides. BROKER chooses one."""

import os

from tests.long.processes.settings import *  # noqa: F403
from tests.long.processes.settings import INSTALLED_APPS, TENANTFAIR

INSTALLED_APPS = [f"{__package__}.early.Early", *INSTALLED_APPS]
ROOT_URLCONF = f"{__package__}.urls"
CELERY_BROKER_URL = CELERY_RESULT_BACKEND = os.environ["BROKER"]
if CELERY_BROKER_URL == "tenantfair://":
    TENANTFAIR["CELERY"] = {"APP": f"{__package__}.project.app"}
