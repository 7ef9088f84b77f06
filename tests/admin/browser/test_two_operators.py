"""In Chromium, two operators open a page before either acts. Both changes hold, or the second is told."""

from functools import partial
from itertools import permutations

import psycopg
import pytest
from django.db import connection

pytest.importorskip("playwright", reason="playwright is not installed")

from tenantfair import policy
from tests.admin.browser.site import CHROMIUM, Site, chromium, log_in
from tests.support.factories import policy_in_force

pytestmark = [pytest.mark.slow, pytest.mark.skipif(CHROMIUM is None, reason="chromium is not installed")]

TENANT, TASK = "acme", "shop.export"
OF_TENANT = f"FROM tenantfair_partition WHERE scope_key = '{TENANT}'"
# By subject: its page, and the query for whether it is paused, whether that has an end, and its cap.
SUBJECTS = {
    "tenant": (
        f"partition/{TENANT}/change/",
        f"SELECT paused, paused_until IS NOT NULL, max_active {OF_TENANT}",
    ),
    "ticked": (f"partition/?q={TENANT}", f"SELECT paused, paused_until IS NOT NULL, max_active {OF_TENANT}"),
    "queue": (
        "queue/?q=exports",
        "SELECT paused_queues ? 'exports', queue_pause_ends ? 'exports',"
        " (queue_limits #> '{exports, cap}')::integer FROM tenantfair_policy",
    ),
    "task": (f"task/?task={TASK}", f"SELECT paused_tasks ? '{TASK}', false, NULL FROM tenantfair_policy"),
    "all": ("policy/1/change/", "SELECT paused, false, max_active FROM tenantfair_policy"),
}
# What must be true of that row for a change to hold.
HOLDS = {
    "hold": lambda paused, ends, cap: paused and not ends,
    "timed": lambda paused, ends, cap: paused,
    "resume": lambda paused, ends, cap: not paused,
    "cap 3": lambda paused, ends, cap: cap == 3,
    "cap 4": lambda paused, ends, cap: cap == 4,
}
RESET = f"""
    UPDATE tenantfair_partition SET paused = false, max_active = NULL WHERE scope_key = '{TENANT}';
    UPDATE tenantfair_policy
    SET paused = false, paused_queues = '[]', paused_tasks = '[]', queue_limits = '{{}}', max_active = 9
"""


@pytest.fixture
def stage(live_server, admin_user):
    """Yield a site without workers, a session on its database, and two operators' tabs."""
    policy_in_force()
    policy.configure(TENANT, weight=2)
    site, parameters = Site(f"{live_server.url}/", "password", ""), connection.get_connection_params()
    with psycopg.connect(**parameters, autocommit=True) as session, chromium() as browser:
        yield site, session, [log_in(browser, site), log_in(browser, site)]


def press(page, name):
    with page.expect_navigation():
        page.get_by_role("button", name=name, exact=True).first.click()


def prepare(site, page, subject, change, length="2h"):
    """Open the page and type the change. Return the function that sends it."""
    cap = change.partition("cap ")[2]
    page.goto(site.url("queue/?limit=exports" if cap and subject == "queue" else SUBJECTS[subject][0]))
    if subject == "ticked":
        page.locator(".action-select").check()
        action = "set_overrides" if cap else "resume_scopes" if change == "resume" else "pause_scopes"
        page.locator("select[name=action]").select_option(action)
    go = page.locator("button[name=index]").inner_text() if subject == "ticked" else ""
    if cap:
        if go:
            press(page, go)
        page.locator("[name=cap], [name=max_active]").fill(cap)
        return partial(press, page, "Yes, I\u2019m sure" if go else "Save")
    if change == "resume":
        return partial(press, page, go or "Resume")
    page.locator("[name=reason]").fill(change)
    if change == "hold":
        return partial(press, page, go or "Pause")
    page.locator("[name=pause_for]").fill(length)

    def enter():
        with page.expect_navigation():
            page.locator("[name=pause_for]").press("Enter")

    return enter


def is_told(page):
    return page.locator(".errornote, .errorlist, .messagelist .warning:has-text('longer pause')").count() > 0


@pytest.mark.parametrize("subject", SUBJECTS)
def test_both_changes_hold_or_the_second_operator_is_told(stage, subject):
    site, session, pages = stage
    has_end = subject not in {"task", "all"}
    changes = [
        each for each in HOLDS if (has_end or each != "timed") and (subject != "task" or "cap" not in each)
    ]

    for pair in permutations(changes, 2):
        session.execute(RESET)
        if "resume" in pair:
            if "hold" in pair and not has_end:
                continue  # no page offers both
            prepare(site, pages[0], subject, "timed" if has_end else "hold", "1h")()
        first, second = [prepare(site, page, subject, each) for page, each in zip(pages, pair, strict=True)]
        first()
        assert not is_told(pages[0]), pair
        second()

        row = session.execute(SUBJECTS[subject][1]).fetchone()
        if pair[0] == "resume" and pair[1] in {"hold", "timed"}:
            # A pause is accepted however old its page is.
            assert HOLDS[pair[1]](*row), pair
            assert not is_told(pages[1]), pair
            continue
        assert HOLDS[pair[0]](*row), pair
        assert HOLDS[pair[1]](*row) or is_told(pages[1]), pair


@pytest.mark.parametrize("subject", SUBJECTS)
def test_an_old_resume_does_not_end_a_newer_pause(stage, subject):
    site, session, (ada, bob) = stage
    session.execute(RESET)
    prepare(site, ada, subject, "hold")()
    resume = prepare(site, bob, subject, "resume")
    prepare(site, ada, subject, "resume")()
    prepare(site, ada, subject, "hold")()

    resume()

    assert is_told(bob)
    assert session.execute(SUBJECTS[subject][1]).fetchone()[0]


@pytest.mark.parametrize("subject", ["tenant", "queue", "all"])
def test_a_form_that_is_reached_by_back_saves_no_old_value(stage, subject):
    site, session, (ada, bob) = stage
    session.execute(RESET)
    prepare(site, ada, subject, "cap 7")()
    prepare(site, bob, subject, "cap 2")()

    ada.go_back()
    other, value = {"tenant": ("weight", "3"), "queue": ("rate", "5/m"), "all": ("scan_budget", "40")}[
        subject
    ]
    ada.locator(f"[name={other}]").fill(value)
    press(ada, "Save")

    assert session.execute(SUBJECTS[subject][1]).fetchone()[2] == 2


@pytest.mark.parametrize("subject", ["tenant", "all"])
def test_a_pause_from_an_old_page_is_accepted_and_changes_nothing_else(stage, subject):
    site, session, (ada, bob) = stage
    session.execute(RESET)
    pause = prepare(site, ada, subject, "hold")
    prepare(site, bob, subject, "cap 2")()

    pause()

    assert not is_told(ada)
    assert session.execute(SUBJECTS[subject][1]).fetchone() == (True, False, 2)
