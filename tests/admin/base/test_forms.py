"""What people type into the admin is read as they meant it or refused, and what differs looks different."""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta
from urllib.parse import quote

import pytest
from django.core.exceptions import ValidationError
from django.test import Client
from django.utils import translation
from hypothesis import given
from hypothesis import strategies as st

from tenantfair import policy
from tenantfair.admin.base.forms import TenantField, WholeNumberField
from tenantfair.models import Partition
from tenantfair.tenants import validate_tenant
from tests.support.admin_pages import (
    EVERYTHING,
    OVERVIEW_URL,
    POLICY_URL,
    messages_of,
    page_of,
    partition_url,
    partitions_url,
    person,
    run_url,
    runs_url,
)
from tests.support.factories import LONG_AGO, policy_in_force, run_in

ADD_URL = "/admin/tenantfair/partition/add/"


@pytest.fixture
def operator(db: None) -> Client:
    policy_in_force()
    return person(*EVERYTHING)


def listed(operator: Client, url: str) -> list[object]:
    return [row.pk for row in operator.get(url).context["cl"].result_list]


@pytest.mark.parametrize(
    ("language", "text", "number"),
    [
        *(("en", text, 1000) for text in ("1000", "1,000", "1 000", "1\u202f000", "1,000.00")),
        *(("en", text, 5) for text in (" 5 ", "5.0", "+5", "\uff15")),
        ("de", "1.000", 1000),
        ("de", "5,0", 5),
        *(("en", text, None) for text in ("1.000", "2,5", "2.5", "ten", "1e3", "1_000", "0,500", "9" * 5000)),
        *(("de", text, None) for text in ("1,000", "2,5", "2.5")),
    ],
    ids=lambda value: str(value)[:10],
)
def test_a_number_is_read_as_meant_or_refused(language: str, text: str, number: int | None) -> None:
    with translation.override(language):
        if number is None:
            with pytest.raises(ValidationError):
                WholeNumberField().clean(text)
        else:
            assert WholeNumberField().clean(text) == number


@given(st.text() | st.text("0123456789,. +-"))
def test_any_text_gives_a_value_or_a_form_error(text: str) -> None:
    with suppress(ValidationError):
        assert type(WholeNumberField().clean(text)) is int
    with suppress(ValidationError):
        tenant = TenantField().clean(text)
        assert validate_tenant(tenant) == tenant


def test_the_browser_sends_a_cap_as_it_was_typed(operator: Client) -> None:
    policy.put_override("acme", 3)

    for url in (ADD_URL, partition_url("acme"), POLICY_URL):
        assert 'type="number"' not in operator.get(url).content.decode()
    response = operator.post(partition_url("acme"), {"max_active": "ten", "expected_version": 1})

    assert "Enter a whole number in digits" in page_of(response).text
    assert policy.inspect("acme").cap == 3


@pytest.mark.parametrize(
    ("tenant", "message"),
    [("acme ", "start or end with a space"), ("a\tb", "such as a tab"), ("é" * 128, "too long")],
    ids=["space", "tab", "long"],
)
def test_a_refused_tenant_id_is_explained_in_plain_words(operator: Client, tenant: str, message: str) -> None:
    assert message in page_of(operator.post(ADD_URL, {"tenant": tenant, "max_active": 1})).text
    assert not Partition.objects.exists()


def test_a_decomposed_accent_names_the_same_tenant(operator: Client) -> None:
    operator.post(ADD_URL, {"tenant": "cafe\u0301", "max_active": 2})

    assert policy.inspect("café").cap == 2


@pytest.mark.parametrize(
    ("typed", "warning"),
    [
        ("ACME", '"ACME", so this override limits nothing yet. Did you mean "acme"?'),
        ("acme\u200b", '"acme\\u200b", so this override limits nothing yet. Did you mean "acme"?'),
        ("initech", '"initech", so this override limits nothing yet.'),
        ("acme", None),
    ],
)
def test_an_override_for_an_unknown_tenant_is_saved_with_a_warning(
    operator: Client, typed: str, warning: str | None
) -> None:
    run_in("queued")
    policy.inspect("acme")  # Counts the run inside the test's transaction.

    response = operator.post(ADD_URL, {"tenant": typed, "max_active": 3}, follow=True)

    assert messages_of(response)[1:] == ([f"No run has named the tenant {warning}"] if warning else [])
    assert policy.inspect(typed).cap == 3


@pytest.mark.parametrize("term", ["acme ", " ac", "ACME", "acne"])
def test_a_search_for_a_tenant_forgives_spaces_case_and_typing_errors(operator: Client, term: str) -> None:
    for key in ("acme", "globex"):
        Partition.objects.create(scope_key=key)

    assert listed(operator, partitions_url(f"?q={quote(term)}")) == ["acme"]


@pytest.mark.slow
def test_a_run_is_found_by_what_the_list_shows_of_its_id(operator: Client) -> None:
    created = [run_in(state) for state in ("failed", "failed", "completed", "queued")]
    shown = [word for word in page_of(operator.get(runs_url())).words if word.startswith("…")]

    for run, text in zip(reversed(created), shown, strict=True):
        for term in (text, text[1:].upper()):
            assert listed(operator, runs_url(f"?q={quote(term)}")) == [run.pk]
    assert listed(operator, runs_url(f"?q={quote(shown[-1])}&state=failed&scope=acme")) == [created[0].pk]
    assert listed(operator, runs_url(f"?q={quote(shown[-1])}&state=queued")) == []


@pytest.mark.slow
@pytest.mark.parametrize("character", ["\u200b", "\u202e", "\u2066", "\ufeff", "\u00ad"], ids=ascii)
def test_invisible_characters_are_shown_escaped(operator: Client, character: str) -> None:
    text = f"ac{character}me"
    errors = [{"exception_class_path": text, "traceback": text}]
    run = run_in("queued", tenant_id=text, task_path=text, args=[text], errors=errors)
    operator.post(ADD_URL, {"tenant": text, "max_active": 1})
    urls = (partitions_url(), partition_url(text), partition_url(text, "history"), OVERVIEW_URL, "/admin/")
    responses = [
        *map(operator.get, (*urls, runs_url(), run_url(run.pk))),
        operator.post(runs_url(), {"action": "cancel_runs", "_selected_action": run.pk}),
        operator.post(partitions_url(), {"action": "reset_overrides", "_selected_action": text}),
    ]

    for response in responses:
        assert character not in page_of(response).text
        assert ascii(text)[1:-1] in page_of(response).text


def test_a_tenant_cannot_pass_for_the_tenantless_scope(operator: Client) -> None:
    for key in ("", "(tenantless)"):
        Partition.objects.create(scope_key=key)

    words = page_of(operator.get(partitions_url())).words

    assert [word for word in words if "(tenantless)" in word] == ["(tenantless)", '"(tenantless)"']


def test_a_runs_page_has_seconds_a_duration_and_a_link_to_its_tenant(operator: Client) -> None:
    run = run_in("completed", last_attempted_at=LONG_AGO - timedelta(seconds=83))

    page = page_of(operator.get(run_url(run.pk)))

    assert "2019-12-31 23:58:37+00:00 · 1 min 23 s" in page.text
    assert partition_url("acme") in page.links
