"""Settings of both sides for the random workflows."""

from tests.long.celery.differential.settings import *  # noqa: F403

CELERY_IMPORTS = [f"{__package__}.workflows"]
