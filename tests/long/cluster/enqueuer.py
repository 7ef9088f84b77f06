"""A web process: enqueues through Django until its input closes, and prints the id of each committed run."""

import itertools
import select
import sys

import django
from django.db import OperationalError, connection, transaction

_MOST_TRIES = 4000
_PAUSE_SECONDS = 0.03


def main(tenants):
    from tenantfair.backend import for_tenant
    from tests.long.processes.tasks import query, quick

    work = itertools.cycle(itertools.product((quick, query), tenants))
    for task, tenant in itertools.islice(work, _MOST_TRIES):
        if select.select([sys.stdin], [], [], _PAUSE_SECONDS)[0]:
            return
        try:
            with transaction.atomic():
                result = for_tenant(task, tenant).enqueue()
        except OperationalError:
            connection.close()
        else:
            # One write, because two enqueuers share the file.
            print(f"{result.id}\n", end="", flush=True)


if __name__ == "__main__":
    django.setup()
    main(sys.argv[1:])
