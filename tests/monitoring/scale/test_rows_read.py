"""Every page of the admin, the collector and the health check read as many rows at ten times the size.

The proof sets `TENANTFAIR_SCALE_RUNS` to 200,000. Without it the size is small, and the bounds of lists and
counts are lowered so that this size reaches them.
"""

import os

import pytest
from django.contrib import admin

from tenantfair.admin.base import counts
from tenantfair.admin.dashboard import tables
from tenantfair.admin.runs import listing
from tenantfair.models import Run
from tenantfair.monitoring import activity, breakdown, figures, retries, wanted
from tenantfair.policy import similar
from tenantfair.runs.explanation import diagnosis
from tests.monitoring.scale.domain import GrowingDomain, rows_read
from tests.monitoring.scale.readers import readers

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

SMALL = 12_000
RUNS = int(os.environ.get("TENANTFAIR_SCALE_RUNS", SMALL))


@pytest.fixture(autouse=True)
def bounds(monkeypatch):
    if RUNS == SMALL:
        monkeypatch.setattr(counts, "DEPTH", 100)
        for module in (listing, retries, breakdown):
            monkeypatch.setattr(module, "WINDOW", 200)
        monkeypatch.setattr(retries, "REPEATING_PER_PAGE", 50)
        monkeypatch.setattr(breakdown, "_LANE_ROWS", 20)
        monkeypatch.setattr(figures, "LIVE_ROWS", 260)
        for module in (activity, tables):
            monkeypatch.setattr(module, "LATEST_FAILURES", 20)
        monkeypatch.setattr(activity, "LATEST_ENTRIES", 50)
        monkeypatch.setattr(wanted, "TENANTS", 30)
        monkeypatch.setattr(similar, "NEIGHBOURS", 50)
        monkeypatch.setattr(diagnosis, "AHEAD_LIMIT", 200)
        for page in admin.site._registry.values():
            monkeypatch.setattr(page, "list_per_page", 10)


def has_grown(small, large):
    """Allow for other tenants being the first of a list, and for the planner's reads of index ends."""
    return large.total() > 1.25 * small.total() + 200


def test_no_reader_reads_more_rows_at_ten_times_the_size():
    domain = GrowingDomain()
    domain.grow_to(RUNS)
    unbounded = {"a full count": Run.objects.count}
    everything = readers() | unbounded
    small = {name: rows_read(read) for name, read in everything.items()}

    domain.grow_to(10 * RUNS)
    large = {name: rows_read(read) for name, read in everything.items()}

    for name in everything:
        print(f"{small[name].total():>9,} {large[name].total():>9,}  {name}")
    grown = {
        name: (large[name] - small[name]).most_common(2)
        for name in everything
        if has_grown(small[name], large[name])
    }
    assert grown.pop("a full count")
    assert not grown, "\n".join(f"{name}: {more}" for name, more in grown.items())
