"""While work flows, each page and the command name the one limit that sets the pace, and no other."""

import json
import re
from collections import Counter
from io import StringIO

import pytest
from django.core.management import call_command

from tenantfair import policy
from tenantfair.admin.base.causes import cause_label
from tenantfair.models import Run
from tests.long.processes.stage import until
from tests.monitoring.situations.site import Site
from tests.support.admin_pages import DASHBOARD_URL, partition_url, partitions_url

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

READINGS = 20
OWNERS = ["tenant", "parent", "queue", "queue_limit"]
LIMITS = [(reason, owner) for reason in ("at_cap", "rate_limited") for owner in OWNERS]
# With tasks of 0.2 s, a cap of 1 allows 300 starts a minute.
TIGHT = {"at_cap": 1, "rate_limited": "60/m"}
LOOSE = {"at_cap": 2, "rate_limited": "1200/m"}
# A loose cap is full after each start if it is 1, and still allows five times as much as the tight rate.
FULL_AT_TIMES = 1
BADGE = re.compile(r'tenantfair-(?:at_cap|rate_limited|paused)">([^<]+)</span>')


def limit(reason, owner, value):
    kind = "cap" if reason == "at_cap" else "rate"
    if owner == "queue_limit":
        policy.limit_queue("default", **{kind: value})
    elif owner == "queue":
        value = value if kind == "cap" else {"rate": value, "burst": 1}
        policy.configure("acme", **{f"queue_{kind}s": {"default": value}})
    else:
        policy.configure("acme" if owner == "tenant" else "org", **{kind: value})


def named_by_command():
    said = StringIO()
    call_command("tenantfair_explain", "--tenant=acme", "--format=json", stdout=said)
    found = json.loads(said.getvalue())
    return [cause_label(found["reason"], found["limited_by"])] if found["limited_by"] else []


def looser_limits(reason, owner):
    """Return one of the same kind that has another owner, and one of the other kind."""
    others = [OWNERS[(OWNERS.index(owner) + step) % len(OWNERS)] for step in (1, 2)]
    if reason == "at_cap":
        return [(reason, others[0], LOOSE[reason]), ("rate_limited", others[1], LOOSE["rate_limited"])]
    return [(reason, others[0], LOOSE[reason]), ("at_cap", others[1], FULL_AT_TIMES)]


@pytest.mark.parametrize(("reason", "owner"), LIMITS)
def test_twenty_readings_name_the_limit_that_sets_the_pace(admin_client, settings, tmp_path, reason, owner):
    settings.TASKS = {"default": {"BACKEND": "tenantfair.backend.TenantFairBackend", "QUEUES": []}}
    pages = {"dashboard": DASHBOARD_URL, "list": partitions_url(), "page": partition_url("acme")}
    readers = {name: lambda url=url: BADGE.findall(admin_client.get(url).text) for name, url in pages.items()}
    readers["explain"] = named_by_command
    right = cause_label(reason, owner)

    with Site(None, settings, tmp_path) as site:
        if "queue" in {owner, *(each[1] for each in looser_limits(reason, owner))}:
            site.configure(
                QUEUE_CAPS={"default": 100}, QUEUE_RATES={"default": {"rate": "1000/s", "burst": 100}}
            )
        site.start_worker("--concurrency=8", "--reserve=0")
        policy.configure("acme", parent="org")
        limit(reason, owner, TIGHT[reason])
        site.enqueue(["acme"], 900, seconds=0.2)

        for beside in ([], looser_limits(reason, owner)):
            for each in beside:
                limit(*each)
            completed = Run.objects.filter(status="completed")
            wanted = completed.count() + 2
            until(lambda wanted=wanted, runs=completed: runs.count() >= wanted, "work flows")
            seen = {name: Counter() for name in readers}
            for _ in range(READINGS):
                for name, read in readers.items():
                    seen[name].update(set(read()))
            assert all(each.keys() == {right} and each[right] >= 18 for each in seen.values()), (beside, seen)
