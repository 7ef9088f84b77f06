"""Starts and stops workers as the recipe for autoscaling would."""

import math
import os
import re
import signal

from django.test import Client

from tests.long.application.project import AUTOSCALING
from tests.long.processes.stage import Stage
from tests.support.docs_pages import section

THRESHOLD = int(re.search(r'threshold: "(\d+)"', section(*AUTOSCALING))[1])
MOST_WORKERS = 2


class Fleet(Stage):
    settings = "shop.settings"

    def __init__(self, server, folder):
        super().__init__(server, "shop", folder)
        self.live = []

    def environment(self):
        return dict(os.environ)

    def wanted(self):
        """Return the number of workers that the gauge asks for, or None while it is missing."""
        token = {"Authorization": f"Bearer {os.environ['METRICS_TOKEN']}"}
        scrape = Client().get("/metrics/tenantfair", headers=token).text
        threads = re.findall(r"^tenantfair_wanted_threads\{.*\} (\S+)$", scrape, re.MULTILINE)
        return min(math.ceil(sum(map(float, threads)) / THRESHOLD), MOST_WORKERS) if threads else None

    def scale_up(self):
        for _ in range(len(self.live), self.wanted() or 0):
            self.live.append(self.start_worker())

    def deploy(self):
        old, self.live = self.live, [self.start_worker() for _ in self.live]
        self.stop(old)

    def stop(self, workers):
        for worker in workers:
            worker.signal(signal.SIGTERM)
