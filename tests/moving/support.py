"""Moves that are killed at a chosen commit, and the queries that the tests of moves share."""

from contextlib import contextmanager
from unittest import mock

from django.db import connections

from tenantfair import doctor, runs
from tenantfair.claim import claim_due
from tenantfair.models import Partition, PeriodicTask, Run
from tenantfair.moving import forwarding, move_tenant
from tests.support.db.many_databases import EAST
from tests.support.tasks import echo

BOTH = ("default", EAST)
ECHO = "tests.support.tasks.echo"


class Killed(BaseException):
    pass


@contextmanager
def killed_at(point):
    """Raise `Killed` at one point. Each commit on either database has two: before it and after it."""
    points = iter(range(10**6))
    commit = type(connections["default"]).commit

    def dying(connection):
        if next(points) == point:
            connection.rollback()
            raise Killed
        commit(connection)
        if next(points) == point:
            raise Killed

    with mock.patch.object(type(connections["default"]), "commit", dying):
        yield


def move(tenant="acme", source="default", target=EAST, **options):
    return move_tenant(tenant, source=source, target=target, **{"timeout": 0} | options)


def move_until(step, tenant="acme", **options):
    """Start a move, and kill it when it comes to this function of `transfer`."""
    with mock.patch(f"tenantfair.moving.transfer.{step}", side_effect=Killed):
        try:
            move(tenant, **options)
        except Killed:
            return
    raise AssertionError(f"the move did not come to {step}")


def forward(alias="default"):
    return forwarding.forward(forwarding.pending(alias))


def enqueue(tenant="acme", using="default", **options):
    return runs.enqueue(echo, tenant_id=tenant, using=using, **options)


def claim(alias, demand=10):
    return list(claim_due(demand, using=alias).leases)


def complete(leases, alias):
    runs.finish([runs.Completed(lease=lease, result=None) for lease in leases], using=alias)


def ids_on(alias, tenant="acme"):
    unfinished = Run.objects.using(alias).filter(scope_key=tenant, finished_at=None)
    return list(unfinished.order_by("pk").values_list("run_id", flat=True))


def periodic(tenant="acme", using="default", **columns):
    values = {"name": "n", "task": ECHO, "every": 60} | columns
    return PeriodicTask.objects.using(using).create(tenant=tenant, **values)


def partition(alias, tenant="acme"):
    return Partition.objects.using(alias).get(pk=tenant)


def everything():
    """Return all rows that a move can write, on both databases."""
    found = []
    for alias in BOTH:
        with connections[alias].cursor() as cursor:
            for table in ("partition", "run", "periodictask", "auditentry"):
                cursor.execute(f"SELECT found::text FROM tenantfair_{table} AS found ORDER BY 1")
                found.append(cursor.fetchall())
    return found


def findings(alias):
    return {finding.id for finding in doctor.examine(alias).findings}
