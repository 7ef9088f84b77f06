import os

import urllib3
from django.apps import AppConfig

client = urllib3.PoolManager()


def ask(path):
    return client.request("GET", f"{os.environ['SERVICE_URL']}/{path}").data.decode()


class ShopConfig(AppConfig):
    name = "shop"

    def ready(self):
        # The client keeps this connection for the tasks.
        ask("echo/login")
