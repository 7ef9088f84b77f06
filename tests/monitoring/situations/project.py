"""The settings of the workers in test_live.py. As an app, it makes them count the backlog more often."""

import json
import os

from django.apps import AppConfig

from tests.settings import *  # noqa: F403
from tests.settings import INSTALLED_APPS

INSTALLED_APPS = [*INSTALLED_APPS, f"{__name__}.Hurried"]
TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": []}}
TENANTFAIR = json.loads(os.environ["SITUATION_SETTINGS"])


class Hurried(AppConfig):
    name = "tests.monitoring.situations"

    def ready(self):
        from tenantfair.monitoring import backlog, survey

        survey._REST_BETWEEN_PASSES = backlog._MINUTE = 2
