"""Settings of the processes that these tests start."""

from tests.long.processes.settings import *  # noqa: F403
from tests.long.processes.settings import TENANTFAIR

CELERY_BROKER_URL = CELERY_RESULT_BACKEND = "tenantfair://"
TENANTFAIR["POOL"] = "threads"
TENANTFAIR["CELERY"] = {"APP": "tests.long.celery.shop.app", "TENANT": "tests.long.celery.shop.tenant_of"}
