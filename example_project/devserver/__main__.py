"""`python -m example_project.devserver`: the demo's data, and a site on this machine to look at it with."""

import argparse
import secrets
import socket
import sys
from collections.abc import Sequence

from example_project.devserver.database import scratch_database, server
from example_project.devserver.postgres import PostgresError
from example_project.devserver.processes import ChildFailed, Stopped, child, manage, pause, stoppable
from tenantfair.management.values import integer

HOST = "127.0.0.1"
USER = "admin"
CAP = 4
# The sample tenant with a weight of 3 could fill the default reserve of three threads.
WORKER_OPTIONS = ("--worker-id=worker-1", "--queue=default", "--reserve=5")
SLOW_WORKER_OPTIONS = ("--worker-id=worker-2", "--queue=slow", "--concurrency=2")


def main(arguments: Sequence[str] | None = None) -> int:
    """Serve until asked to stop; return the exit code of the process."""
    parser = argparse.ArgumentParser(prog="python -m example_project.devserver", description=__doc__)
    parser.add_argument(
        "--port",
        type=integer(0, 65_535),
        default=8000,
        help="where to listen (%(default)s, or a free one if taken)",
    )
    parser.add_argument(
        "--noisy",
        type=integer(0),
        default=500,
        metavar="N",
        help="uploads of the noisy customer (%(default)s)",
    )
    parser.add_argument(
        "--flood",
        type=integer(0),
        default=12_000,
        metavar="N",
        help="queued runs of the tenant acme (%(default)s)",
    )
    options = parser.parse_args(arguments)
    try:
        with stoppable(), server() as server_url:
            _serve(server_url, _free(options.port), options.noisy, options.flood)
    except Stopped:
        print("\nStopped; the site, the workers and the database are gone.")
        return 0
    except (ChildFailed, PostgresError) as error:
        print(error, file=sys.stderr)
        return 1


def _serve(server_url: str, port: int, noisy: int, flood: int) -> None:
    password = secrets.token_urlsafe(12)
    with scratch_database(server_url, "site") as url:
        environment = {
            "DATABASE_URL": url,
            "DJANGO_SETTINGS_MODULE": "example_project.settings",
            "DJANGO_SUPERUSER_PASSWORD": password,
            "MAX_ACTIVE_RUNS": str(CAP),
            "MAIL_BACKEND": "django.core.mail.backends.dummy.EmailBackend",
            "DEBUG": "0",
        }
        manage("migrate", "--verbosity=0", environment=environment)
        manage("load", f"--noisy={noisy}", environment=environment)
        manage("samples", f"--flood={flood}", environment=environment)
        manage("limits", environment=environment)
        account = [f"--username={USER}", f"--email={USER}@example.com"]
        manage("createsuperuser", "--noinput", *account, environment=environment)
        # Static files of the admin are served in debug mode only.
        debug = {**environment, "DEBUG": "1"}
        address = f"{HOST}:{port}"
        with (
            child("tenantfair_worker", *WORKER_OPTIONS, environment=environment) as worker,
            child("tenantfair_worker", *SLOW_WORKER_OPTIONS, environment=environment) as slow,
            child("traffic", environment=environment) as traffic,
            child("runserver", "--noreload", address, environment=debug, quiet=False) as web,
        ):
            print(
                f"\nCustomers  http://{address}/\n"
                f"Admin      http://{address}/admin/   user {USER}, password {password}\n"
                "Tenants    acme floods the queue, noisy has a rate, quiet-01 a weight,"
                " quiet-02 and quiet-03 a parent; quiet-04 is paused;\n"
                "           quiet-05 has a cap and a rate in the queue slow, and is held there\n"
                "Ctrl-C stops everything.\n",
                flush=True,
            )
            while True:
                # A worker that is drained in the admin exits with 0, and the site goes on without it.
                pause(0.5, web, traffic)
                for each in (worker, slow):
                    each.check(may_finish=True)


def _free(port: int) -> int:
    """Return `port` if nobody listens there, else one that is free."""
    for candidate in (port, 0):
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((HOST, candidate))
            except OSError:
                continue
            return probe.getsockname()[1]
    raise OSError("no port is free")


if __name__ == "__main__":
    sys.exit(main())
