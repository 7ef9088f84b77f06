"""The filters of the list of runs: in any combination, complete for failures, and honest otherwise."""

from __future__ import annotations

from datetime import timedelta
from itertools import combinations

import pytest
from django.utils.timezone import now

from tenantfair.admin.base import counts
from tenantfair.admin.base.links import runs_query
from tenantfair.admin.runs import listing
from tenantfair.admin.runs.attempts import message_of
from tenantfair.admin.runs.filters import RunFilters
from tenantfair.core import errors
from tenantfair.models import Run
from tests.support.admin_pages import page_of, person, run_url, runs_url
from tests.support.factories import STATES, policy_in_force, run_in

pytestmark = pytest.mark.django_db

INCOMPLETE = "This list may be incomplete"
REFUSED = [{"exception_class_path": "shop.Refused", "traceback": "Traceback\nshop.Refused: <i>card 4111"}]


@pytest.fixture
def reader():
    policy_in_force()
    return person("view_run", name="reader")


def show(client, **filters):
    return client.get(runs_url(f"?{runs_query(**filters)}"))


def rows(response):
    return list(response.context["cl"].result_list)


def ago(**span):
    return now() - timedelta(**span)


def run_at(state, when, **columns):
    """Return a run whose time, as the filters understand it, is `when`."""
    column = {"claimed": "last_attempted_at", "poisoned": "poisoned_at"}.get(state, "enqueued_at")
    column = "finished_at" if state in {"completed", "failed", "cancelled"} else column
    return run_in(state, **{"enqueued_at": ago(days=9), column: when}, **columns)


@pytest.mark.slow
def test_every_combination_selects_exactly_the_runs_that_match(reader):
    columns = {"task_path": "shop.pay", "queue_name": "mail", "errors": REFUSED}
    wanted = {"scope_key": "acme", "task": "shop.pay", "queue": "mail", "error": "shop.Refused"}
    wanted |= {"since": ago(hours=1), "until": ago(minutes=1)}
    changes = {
        None: {},
        "scope_key": {"tenant_id": None},
        "task": {"task_path": "shop.ship"},
        "queue": {"queue_name": "default"},
        "error": {"errors": [*REFUSED, {"exception_class_path": "shop.Other", "traceback": ""}]},
        "since": {"when": ago(hours=2)},
        "until": {"when": now()},
    }
    made = {
        run_at(state, **{"when": ago(minutes=5)} | columns | change).pk: (state, misfit)
        for state in STATES
        for misfit, change in changes.items()
    }

    for names in (names for size in (0, 1, 2, 6) for names in combinations(wanted, size)):
        for state in ("", "due", "failed_or_poisoned", *STATES):
            filters = RunFilters(state=state, **{name: wanted[name] for name in names})
            found = listing.select(Run.objects.all(), filters).rows.values_list("pk", flat=True)
            expected = {
                pk for pk, (its, misfit) in made.items() if its in filters.states and misfit not in names
            }
            assert set(found) == expected, filters


@pytest.mark.parametrize(
    ("word", "states"),
    [
        ("running", {"claimed"}),
        ("due", {"queued", "ready"}),
        ("failed", {"failed", "poisoned"}),
        ("waiting", {"waiting"}),
        ("scheduled", {"scheduled"}),
    ],
)
def test_a_link_uses_the_operators_words(reader, word, states):
    for name in STATES:
        run_in(name, tenant_id=None)
        run_in(name)

    found = rows(show(reader, state=word, tenant=""))

    assert sorted(run.derived for run in found) == sorted(states)


@pytest.mark.parametrize(
    "filters",
    [{"task": "shop.pay"}, {"tenant": "globex"}, {"period": "hour"}],
    ids=["task", "tenant", "hour"],
)
def test_failures_are_complete_however_many_other_runs_there_are(reader, monkeypatch, filters):
    monkeypatch.setattr(listing, "WINDOW", 2)
    columns = {"task_path": "shop.pay", "tenant_id": "globex"}
    wanted = [run_at("poisoned", ago(minutes=9), **columns), run_at("failed", ago(minutes=5), **columns)]
    for _ in range(3):
        run_at("completed", now(), **columns)
        for state in ("failed", "poisoned"):
            run_at(state, ago(hours=2) if "period" in filters else now())

    response = show(reader, state="failed", **filters)

    assert rows(response) == wanted[::-1]
    assert INCOMPLETE not in page_of(response).text


def test_older_failures_are_one_link_away(reader, monkeypatch):
    monkeypatch.setattr(counts, "DEPTH", 51)
    made = [run_at("failed", ago(minutes=number)) for number in range(54)]

    last = reader.get(runs_url("?state=failed_or_poisoned&p=2"))

    assert rows(last) == [made[50]]
    assert rows(reader.get(runs_url(last.context["cl"].older))) == made[50:]


def test_a_list_that_looked_at_only_some_runs_says_so(reader, monkeypatch):
    for number in range(5):
        run_in("queued", wake_at=ago(minutes=9 - number), queue_name=f"q{number}")

    assert INCOMPLETE not in page_of(show(reader, state="due", queue="q2")).text
    monkeypatch.setattr(listing, "WINDOW", 2)
    response = show(reader, state="due", queue="q2")

    assert rows(response) == []
    assert INCOMPLETE in page_of(response).text


def test_running_runs_name_their_worker_and_the_longest_comes_first(reader):
    short = run_at("claimed", ago(hours=1), claimed_by="web-1", tenant_id="a")
    long = run_at("claimed", ago(hours=3), claimed_by="web-2", tenant_id="b")

    response = show(reader, state="running")

    assert rows(response) == [long, short]
    assert "running on web-2, started 3 h ago" in page_of(response).text
    assert rows(show(reader, worker="web-1")) == [short]
    assert "By worker (running runs only)" in page_of(response).text
    assert "1 h so far" in page_of(reader.get(run_url(short.pk))).text


def test_a_range_is_read_in_the_readers_time_zone(reader, settings):
    settings.TIME_ZONE = "Europe/Berlin"
    run = run_in("failed", finished_at="2026-01-01T12:00Z")

    inside = reader.get(runs_url("?since=2026-01-01T12:59&until=2026-01-01T12:01Z"))

    assert rows(inside) == [run]
    assert 'name="until" value="2026-01-01T13:01:00"' in inside.content.decode()
    assert rows(reader.get(runs_url("?since=&until=2026-01-01T12:59"))) == []


@pytest.mark.parametrize(
    "query", ["period=week", "since=soon", "until=2026-13-01", "since=0001-01-01T00:00%2B05:00", "task=a%00"]
)
def test_a_value_that_cannot_be_is_refused(reader, query):
    assert reader.get(runs_url(f"?{query}")).headers["Location"].endswith("?e=1")


def test_the_class_of_the_last_error_is_for_all_and_its_message_needs_the_permission(reader):
    run = run_in("failed", errors=REFUSED)
    trusted = person("view_run", "view_payload", name="trusted")

    for url in (runs_url(), run_url(run.pk)):
        plain, whole = page_of(reader.get(url)).text, page_of(trusted.get(url)).text
        assert "shop.Refused" in plain
        assert "4111" not in reader.get(url).content.decode()
        assert "<i>card 4111" in whole
    assert whole.index("shop.Refused") < whole.index("Run id")


@pytest.mark.parametrize(
    ("error", "message"),
    [
        (ValueError("a: b"), "a: b"),
        (ValueError("first\nsecond"), "first"),
        (ValueError(), ""),
        (ExceptionGroup("two failed", [KeyError(1), KeyError(2)]), "two failed (2 sub-exceptions)"),
    ],
)
def test_the_message_is_found_in_the_traceback(error, message):
    record = errors.error_record(error)

    assert message_of(record["exception_class_path"], record["traceback"]) == message


def test_retrying_runs_are_listed_and_named_whether_due_or_not(reader):
    made = {state: run_in(state, failures=1) for state in STATES}
    fresh = run_in("queued")

    retrying = rows(show(reader, state="retrying"))

    assert retrying == [made["queued"], made["scheduled"]]
    words = [(run, run.word) for run in rows(show(reader, state="due"))]
    assert words == [(made["ready"], "due"), (fresh, "due")]
    assert [run.word for run in retrying] == ["retrying"] * 2
    assert rows(show(reader, state="scheduled")) == []


def test_the_waiting_runs_include_timed_waits_and_show_their_age(admin_client):
    end, begin = ago(days=-1), ago(days=3)
    untimed = run_in("waiting", enqueued_at=begin)
    timed = run_in("scheduled", wake_at=end, wait_until=end, enqueued_at=begin)
    run_in("scheduled")

    response = admin_client.get(runs_url("?state=waiting"))

    assert list(response.context["cl"].result_list) == [untimed, timed]
    assert page_of(response).text.count("waiting for a signal enqueued 3 d") == 2
