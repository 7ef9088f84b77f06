"""Runs the application on a server of its own. The project and the workers' logs go into the folder."""

import argparse
import os
import signal
import sys
from contextlib import closing
from pathlib import Path

import django
import psycopg
from django.core.management import call_command

from example_project.devserver.postgres import PrivateServer
from tests.long.application import project
from tests.long.application.fleet import Fleet
from tests.long.application.service import Service
from tests.support.docs_pages import ROOT


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.long.application", description=__doc__)
    parser.add_argument("folder", type=Path, help="an empty folder")
    parser.add_argument("--seconds", type=int, default=120, help="how long the customers work (default: 120)")
    options = parser.parse_args()
    # Leave through the `with` block, which ends the workers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    os.environ.pop("DJANGO_SETTINGS_MODULE", None)
    project.write(options.folder)

    with PrivateServer() as server, Service() as service, closing(Fleet(server, options.folder)) as fleet:
        with psycopg.connect(server.dsn, autocommit=True) as connection:
            connection.execute("CREATE DATABASE shop")
        os.environ.update(
            DJANGO_SETTINGS_MODULE=fleet.settings,
            METRICS_TOKEN="a secret",
            PGHOST=str(server.socket_dir),
            PGPORT=str(server.port),
            PGUSER="postgres",
            PYTHONPATH=os.pathsep.join(map(str, (ROOT, options.folder))),
            SERVICE_PORT=str(service.server_port),
        )
        sys.path.append(str(options.folder))
        django.setup()
        call_command("migrate", run_syncdb=True, verbosity=0)
        from tests.long.application.day import Day

        Day(fleet, service).run(options.seconds)


if __name__ == "__main__":
    main()
