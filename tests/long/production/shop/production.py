"""What the project adds to the README's settings. Each library gets an address, and keeps its defaults."""

import atexit
import os
import queue
from logging.handlers import QueueHandler, QueueListener, SocketHandler

import sentry_sdk
import structlog
from shop.settings import *  # noqa: F403
from shop.settings import DATABASES, INSTALLED_APPS

DEBUG = False
ALLOWED_HOSTS = ["127.0.0.1"]
INSTALLED_APPS += ["shop"]
DATABASES["default"] |= {"ATOMIC_REQUESTS": True, "CONN_MAX_AGE": 0, "OPTIONS": {"pool": True}}
CACHES = {
    "default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": os.environ["REDIS_URL"]}
}
TENANTFAIR = {"POOL": os.environ["POOL"], "CELERY": {"APP": "shop.tasks.app"}}

sentry_sdk.init()

structlog.configure(logger_factory=structlog.stdlib.LoggerFactory())
records = queue.Queue()
listener = QueueListener(records, SocketHandler("127.0.0.1", int(os.environ["LOG_PORT"])))
listener.start()
atexit.register(listener.stop)
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"queue": {"()": lambda: QueueHandler(records)}},
    "root": {"handlers": ["queue"], "level": "INFO"},
}
