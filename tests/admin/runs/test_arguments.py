"""The list of runs shows each run's queue, and the start of its arguments to staff who may see payloads."""

import secrets

import pytest

from tenantfair import frameworks
from tests.support.admin_pages import ask, page_of, person, runs_url
from tests.support.factories import run_in

pytestmark = pytest.mark.django_db


def test_the_queue_is_shown_to_all_and_the_arguments_only_with_their_permission():
    run_in("queued", queue_name="imports", args=["<b>\u202e"], kwargs={"page": 4})

    trusted = page_of(person("view_run", "view_payload").get(runs_url()))
    response, statements = ask(person("view_run", name="other"), runs_url())

    assert '["<b>\\u202e"] {"page": 4} imports' in trusted.text
    assert b'field-short_queue"><span title="imports">' in response.content
    assert b"field-arguments" not in response.content
    assert not [statement for statement in statements if '"kwargs"' in statement]


def test_the_database_cuts_the_arguments():
    run_in("queued", args=["x" * 5000])
    run_in("queued", args=[secrets.token_hex(100_000)])

    response = person("view_run", "view_payload").get(runs_url())

    assert [len(run.args_start) for run in response.context["cl"].result_list] == [1, 101]
    assert f'["{"x" * 98}…' in page_of(response).text


def test_another_framework_hides_what_it_hides_on_the_runs_page(monkeypatch):
    class Hiding:
        def shown_arguments(self, args, kwargs):
            return f"{len(args)} hidden", {}

    monkeypatch.setattr(frameworks, "enabled", lambda: {"other": Hiding()})
    monkeypatch.setattr(frameworks, "owner", lambda path: Hiding())
    for length in (100, 2000):
        run_in("queued", task_path="other:shop.pay", args=["secret" * length])

    text = page_of(person("view_run", "view_payload").get(runs_url())).text

    assert (text.count("1 hidden"), "secret" in text) == (1, False)
