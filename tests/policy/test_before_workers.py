"""Limits can be set before a worker has ever started: the first write stores the settings' default cap."""

from functools import partial

import pytest

from tenantfair import policy
from tenantfair.exceptions import StaleVersion
from tenantfair.models import Partition
from tests.policy.support import queue, started, unchanged
from tests.support.db.threads import all_at_once

pytestmark = pytest.mark.django_db

WRITES = [
    (partial(policy.put_override, "acme", 3), 3),
    (partial(policy.configure, "acme", rate="1/h", burst=2), 2),
    (partial(policy.pause, "acme"), 0),
    (partial(policy.limit_queue, "default", cap=4), 4),
    (partial(policy.put_scan_budget, 64), 12),
    (policy.pause_domain, 0),
]


@pytest.mark.parametrize("version", [None, 0])
@pytest.mark.parametrize(("write", "starts"), WRITES)
def test_the_limit_holds_once_a_worker_starts(write, starts, version):
    write(expected_version=version)
    assert (policy.get_default().cap, policy.get_default().mode) == (100, "legacy")

    policy.synchronize()
    queue("acme", 12)

    assert started()["acme"] == starts


@pytest.mark.parametrize("write", [write for write, _ in WRITES])
def test_a_refused_write_stores_no_default(write):
    with unchanged(), pytest.raises(StaleVersion):
        write(expected_version=1)


@pytest.mark.django_db(transaction=True)
def test_concurrent_first_writes_store_the_default_once():
    all_at_once([partial(policy.put_override, number, 3) for number in range(4)])

    assert (policy.get_default().version, Partition.objects.filter(max_active=3).count()) == (1, 4)
