"""The guide's lock makes a quota exact for simultaneous requests."""

from functools import partial

import pytest
from django.contrib.auth.models import Group
from django.db import transaction

from tenantfair import policy
from tenantfair.exceptions import BacklogFull
from tenantfair.models import Run
from tests.support.db.threads import all_at_once
from tests.support.docs_pages import DOCS, blocks
from tests.support.tasks import echo

(LOCK,) = (each.text for each in blocks(DOCS / "sharing/quotas.md") if "select_for_update" in each.text)


@pytest.mark.django_db(transaction=True)
def test_ten_requests_enqueue_exactly_the_quota():
    account = Group.objects.create(name="acme")
    policy.synchronize()
    policy.configure(account.pk, max_backlog=3)
    names = {"transaction": transaction, "Account": Group, "account_id": account.pk, "export": echo}

    outcomes = all_at_once([partial(exec, LOCK, names)] * 10)

    assert (Run.objects.count(), sum(isinstance(each, BacklogFull) for each in outcomes)) == (3, 7)
