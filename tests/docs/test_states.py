"""The manual's table of states pairs what the admin shows with what `runs.get()` returns."""

from datetime import timedelta

import pytest
from django.urls import reverse
from django.utils import timezone
from django.utils.html import strip_tags

from tenantfair import runs
from tests.support.docs_pages import DOCS, code, table
from tests.support.factories import STATES, run_in


@pytest.mark.django_db
def test_the_table_has_exactly_the_pairs_that_occur(admin_client):
    end = timezone.now() + timedelta(days=1)
    for state in STATES:
        run_in(state)
    run_in("queued", failures=1)
    run_in("scheduled", failures=1)
    run_in("scheduled", wake_at=end, wait_until=end)

    page = admin_client.get(reverse("admin:tenantfair_run_changelist"), follow=True).context["cl"]
    found = {
        (strip_tags(page.model_admin.standing(run).replace("<", " <")).split()[0], runs.get(run.run_id).state)
        for run in page.result_list
    }

    rows = table(DOCS / "how-it-works.md", "A run's life")
    assert found == {(word, state) for word, states, _ in rows for state in code(states)}
