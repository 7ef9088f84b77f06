"""Settings of processes with three PostgreSQL servers. A tenant's id begins with its alias."""

import json
import os

from tests.long.processes.settings import *  # noqa: F403
from tests.settings import DATABASES, env

for alias, url in json.loads(os.environ["PROCESS_SERVERS"]).items():
    DATABASES[alias] = env.db_url_config(url)


def database_for(tenant_id):
    return tenant_id.partition("-")[0]


def tenants():
    return [f"{alias}-periodic" for alias in DATABASES]
