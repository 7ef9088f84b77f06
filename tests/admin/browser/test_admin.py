"""In Chromium, on the data of `make admin` and beside its worker: an operator's questions, and each page.

The tests share one site. Each that changes something has a tenant or a task of its own, and the flood is
cancelled last.
"""

import re

import psycopg
import pytest
from django.db import connection

pytest.importorskip("playwright", reason="playwright is not installed")

from playwright.sync_api import expect

from tests.admin.browser.site import CHROMIUM, MODES, chromium, log_in, serving, show_as, wait_for_work
from tests.long.processes.stage import until

pytestmark = [pytest.mark.slow, pytest.mark.skipif(CHROMIUM is None, reason="chromium is not installed")]

MOST_CLICKS = 3
PATIENCE = 120_000
SYNC_BANK = "example_project.demo.sample_tasks.sync_bank"
PAGES = [
    "dashboard/",
    "dashboard/?period=day",
    "partition/",
    "partition/acme/change/",
    "partition/quiet-04/change/",
    "partition/acme/remove/",
    "run/",
    "run/?state=claimed",
    "run/?state=failed_or_poisoned",
    "run/{failed}/change/",
    "run/{queued}/change/",
    "run/cancel-matching/?scope=acme",
    "batch/",
    "batch/{batch}/change/",
    "workerstatus/",
    "workerstatus/{worker}/change/",
    "lease/",
    "auditentry/",
    "periodictask/",
    "policy/1/change/",
]
# The sample data has no expired lease, so the page of leases would have no table.
EXPIRE_A_LEASE = """
    UPDATE tenantfair_run
    SET wake_at = NULL, tenant_admitted_at = now(), claim_token = gen_random_uuid(), claim_attempts = 1,
        claimed_by = 'worker-0', claimed_at = now() - interval '5 minutes', last_attempted_at = now()
    WHERE id = (SELECT id FROM tenantfair_run ORDER BY wake_at DESC NULLS LAST LIMIT 1)
    RETURNING id
"""
HOLD_BACK_A_SLOW_RUN = """
    WITH entry AS (UPDATE tenantfair_policy SET queue_caps = '{"slow": 16}'),
    override AS (INSERT INTO tenantfair_partition (scope_key, queue_caps) VALUES ('exporter', '{"slow": 1}'))
    INSERT INTO tenantfair_run (
        tenant_id, task_path, queue_name, wake_at, tenant_admitted_at, claim_token, claimed_at
    )
    VALUES
        ('exporter', 'shop.export', 'slow', NULL, now(), gen_random_uuid(), now()),
        ('exporter', 'shop.export', 'slow', now(), NULL, NULL, NULL)
    RETURNING id
"""
# The part that books this line waits for the transaction that has inserted it.
HOLD_THE_LAST_PART = """
    INSERT INTO statements_transaction (statement_id, position, booked_on, text, amount)
    SELECT id, 1199, current_date, '', 0 FROM statements_import WHERE file_name = 'big.csv'
"""
# What a live site shows changes from moment to moment, so its cells are given long values.
FILL_CELLS = """texts => {
    for (const [selector, text] of Object.entries(texts))
        document.querySelector(`#result_list ${selector}`).textContent = text;
}"""
LONG_TENANT = {
    ".tenantfair-named bdi": "0b6f3c1e9d5a4c7fb2e8a1d4c6f09e37",
    ".field-backlog": "100,000+",
    ".field-cause .tenantfair-state": "awaiting its turn",
}
LONG_WORKER = {
    ".field-name a": "worker-7c9f8d6b54-x2k9p:12345",
    ".field-state .tenantfair-state": "asked to drain",
    ".field-load": "100 of 100",
}
LONG_CELL = """(cell, kind) => {
    cell.className = `tenantfair-${kind}`;
    (kind == "named" ? cell.firstChild : cell).textContent = "5bd20866-3478-4c1e-9d5a-a1d4c6f09e37";
}"""
RECORD_VIOLATIONS = """
    window.violations = [];
    addEventListener("securitypolicyviolation", event => violations.push(event.effectiveDirective));
"""


@pytest.fixture(scope="module")
def site():
    with serving() as found:
        yield found


@pytest.fixture(scope="module")
def stored(site):
    """Return a function that gives the first value of a query on the site's database."""
    parameters = connection.get_connection_params() | {"dbname": site.database}
    with psycopg.connect(**parameters, autocommit=True) as session:
        yield lambda query, *values: session.execute(query, values).fetchone()[0]


@pytest.fixture(scope="module")
def page(site, stored):
    with chromium() as browser:
        page = log_in(browser, site)
        page.add_init_script(RECORD_VIOLATIONS)
        wait_for_work(page)
        stored("UPDATE tenantfair_policy SET lease_recovery = 'manual' RETURNING id")
        stored(EXPIRE_A_LEASE)
        yield page


class Operator:
    """Starts at the dashboard, and counts the clicks. Typing is free, but sending a form is a click."""

    def __init__(self, page):
        self.page = page
        self.clicks = 0

    def click(self, role, name, within="#content"):
        self.clicks += 1
        assert self.clicks <= MOST_CLICKS
        with self.page.expect_navigation():
            self.page.locator(within).get_by_role(role, name=name, exact=True).first.click()

    def open_tenant(self, tenant):
        self.page.get_by_label("Tenant id").fill(tenant)
        self.click("button", "Open")

    def confirm(self):
        self.click("button", re.compile("Yes, I.m sure"))

    def rows(self, within):
        """Return the texts of the cells of a table's rows."""
        rows = self.page.locator(f"{within} tbody tr")
        return rows.evaluate_all("rows => rows.map(row => [...row.cells].map(cell => cell.innerText.trim()))")


@pytest.fixture
def operator(page, site):
    show_as(page, "light")
    page.goto(site.url("dashboard/"))
    return Operator(page)


@pytest.mark.parametrize("path", PAGES)
def test_a_page_fits_each_screen_under_a_strict_policy(page, site, stored, path):
    ids = {
        "failed": stored("SELECT max(id) FROM tenantfair_run WHERE status = 'failed'"),
        "queued": stored("SELECT max(id) FROM tenantfair_run WHERE scope_key = 'acme'"),
        "batch": stored("SELECT batch_id FROM tenantfair_batch WHERE finished_at IS NULL"),
        "worker": stored("SELECT id FROM tenantfair_workerstatus LIMIT 1"),
    }

    response = page.goto(site.url(path.format(**ids)))

    assert (response.status, response.request.redirected_from) == (200, None)
    assert response.headers["content-security-policy"] == "default-src 'self'"
    for mode, screen in MODES.items():
        show_as(page, mode)
        assert page.evaluate("document.documentElement.scrollWidth") <= screen["viewport"]["width"], mode
        red = page.evaluate("Number(getComputedStyle(document.body).backgroundColor.match(/\\d+/)[0])")
        assert (red < 128) == (mode == "dark")
    assert page.evaluate("violations") == []


@pytest.mark.parametrize(
    ("path", "column", "texts"),
    [("partition/?o=4", "cause", LONG_TENANT), ("workerstatus/", "longest_runs", LONG_WORKER)],
)
def test_a_phone_shows_the_column_that_matters(page, site, path, column, texts):
    show_as(page, "phone")
    page.goto(site.url(path))
    page.evaluate(FILL_CELLS, texts)

    cell = page.locator(f"td.field-{column}").first.bounding_box()

    assert cell["x"] + cell["width"] <= MODES["phone"]["viewport"]["width"]


@pytest.mark.parametrize("path", ["partition/?o=4", "run/?state=failed_or_poisoned", "run/?state=claimed"])
@pytest.mark.parametrize("cell", ["scope", "named"])
def test_a_laptop_shows_every_column_beside_a_long_id_or_name(page, site, path, cell):
    page.set_viewport_size({"width": 1366, "height": 768})
    page.goto(site.url(path))
    page.locator("#result_list .tenantfair-named").first.evaluate(LONG_CELL, cell)

    assert page.locator(".results").evaluate("box => box.scrollWidth - box.clientWidth") == 0


def test_a_small_laptop_shows_every_column_of_the_batches(page, site):
    page.set_viewport_size({"width": 1280, "height": 800})
    page.goto(site.url("batch/"))
    page.locator("#result_list time").last.evaluate("time => time.textContent = '54 min 59 s ago'")

    assert page.locator(".results").evaluate("box => box.scrollWidth - box.clientWidth") == 0


def test_a_laptop_shows_a_whole_name_in_the_list_of_runs(page, site):
    page.set_viewport_size({"width": 1366, "height": 768})
    page.goto(site.url("run/?state=failed_or_poisoned"))
    name = page.locator("#result_list .tenantfair-named bdi").first
    name.evaluate("name => name.textContent = 'Northern Freight and Storage Limited'")

    assert name.evaluate("name => name.scrollHeight - name.clientHeight") == 0


def test_a_violation_of_the_policy_would_be_seen(operator, page):
    page.evaluate("document.body.setAttribute('style', 'color: red')")

    page.wait_for_function("() => violations.includes('style-src-attr')")


def test_why_is_a_tenants_run_not_starting(operator, page):
    operator.click("link", "Quiet 04", within="#tenantfair-waits")
    expect(page.get_by_role("status")).to_contain_text("This tenant is paused")

    operator.click("link", "Due: 3")
    operator.click("link", re.compile("^…"), within="#result_list")
    expect(page.locator(".tenantfair-explanation")).to_have_attribute("data-reason", "paused")


def test_who_waits_longest_and_why(operator):
    causes = {tenant.split()[-1]: cause for tenant, cause, *_ in operator.rows("#tenantfair-waits")}
    assert causes["quiet-04"] == "paused"
    assert "acme" in causes

    operator.click("link", "All tenants by wait")
    tenants = [row[1].split("\n")[1].split()[0] for row in operator.rows("#result_list")]
    # Its runs were enqueued before the flood.
    assert tenants.index("quiet-04") < tenants.index("acme") < 3


def test_which_workers_are_alive(operator):
    operator.click("link", "Workers: 3")

    states = {name: state for _, name, state, *_ in operator.rows("#result_list")}
    assert states == dict.fromkeys(["worker-1", "worker-1-reserve", "worker-2"], "alive")


def test_is_throughput_normal(operator, page):
    def starts():
        chart = page.locator(".tenantfair-chart-starts")
        expect(chart.get_by_role("img")).to_be_visible()
        expect(chart).to_contain_text(re.compile(r"last (minute|half hour): [\d,]+ started, [\d,]+ arrived"))
        return int(chart.locator("strong").inner_text().replace(",", ""))

    in_the_hour = starts()
    operator.click("link", "Last 24 hours")
    assert 0 < in_the_hour < starts()


def test_what_failed_in_the_last_hour_with_which_error(operator, page):
    task, error, count, *_ = operator.rows("#tenantfair-failures")[0]
    assert (task, error) == (SYNC_BANK, "TimeoutError")
    assert int(count) >= 96

    operator.click("link", count, within="#tenantfair-failures")
    assert all("the bank did not answer" in row[5] for row in operator.rows("#result_list"))
    operator.click("link", re.compile("^…"), within="#result_list")
    expect(page.locator(".tenantfair-attempts details[open] pre")).to_be_in_viewport()


def test_which_run_has_been_running_longest(operator, page, stored):
    run_id = stored(
        "SELECT run_id::text FROM tenantfair_run WHERE claim_token IS NOT NULL"
        " ORDER BY last_attempted_at, id LIMIT 1"
    )
    assert operator.rows("#tenantfair-longest")[0][1] == run_id[-8:]

    operator.click("link", run_id[-8:], within="#tenantfair-longest")
    expect(page.locator(".tenantfair-explanation")).to_have_attribute("data-reason", "running")


def test_change_a_cap(operator, page, stored):
    operator.open_tenant("quiet-05")
    page.get_by_label("Cap override").fill("7")
    operator.click("button", "Save")

    assert stored("SELECT max_active FROM tenantfair_partition WHERE scope_key = 'quiet-05'") == 7


def test_a_higher_cap_in_a_queue_starts_a_waiting_run_at_once(operator, page, stored):
    stored(HOLD_BACK_A_SLOW_RUN)
    operator.open_tenant("exporter")
    expect(page.get_by_text("Running now: 1. Leave it empty to inherit the default of 16.")).to_be_visible()
    grants = "SELECT admission_epoch FROM tenantfair_partition WHERE scope_key = 'exporter'"
    assert stored(grants) == 0

    page.get_by_label("Cap in the queue slow").fill("2")
    operator.click("button", "Save")

    until(lambda: stored(grants), "the start of the second run")


def test_pause_a_tenant(operator, stored):
    operator.open_tenant("quiet-06")
    operator.click("button", "Pause")

    assert stored("SELECT paused FROM tenantfair_partition WHERE scope_key = 'quiet-06'")


def test_the_bar_of_an_upload_moves_without_a_reload(operator, page, site, stored):
    pause = "UPDATE tenantfair_partition SET paused = %s WHERE scope_key = 'quiet-07' RETURNING paused"
    content = b"date,text,amount\n" + b"2026-03-01,Rent,-950.00\n" * 1_200
    stored(pause, True)
    page.goto(f"{site.address}customers/quiet-07/upload/")
    page.get_by_label("Statement").set_input_files(
        {"name": "big.csv", "mimeType": "text/csv", "buffer": content}
    )
    operator.click("button", "Upload", within="main")
    row = page.get_by_role("row", name="big.csv")
    expect(row).to_contain_text("0 of 3", timeout=PATIENCE)

    with psycopg.connect(**connection.get_connection_params() | {"dbname": site.database}) as barrier:
        barrier.execute(HOLD_THE_LAST_PART)
        stored(pause, False)
        expect(row).to_contain_text("2 of 3", timeout=PATIENCE)
        assert row.get_by_role("progressbar").evaluate("bar => [bar.value, bar.max]") == [2, 3]
        barrier.rollback()

    expect(row).to_contain_text("1200 transactions booked", timeout=PATIENCE)
    assert page.evaluate("violations") == []


def failed_before(stored, moment, column, value):
    query = (
        f"SELECT count(*) FROM tenantfair_run WHERE status = 'failed' AND finished_at < %s AND {column} = %s"
    )
    return stored(query, moment, value)


def test_retry_all_failed_of_a_tenant(operator, stored):
    now = stored("SELECT now()")
    assert failed_before(stored, now, "scope_key", "acme") > 0

    operator.open_tenant("acme")
    operator.click("link", "Retry all failed runs")
    operator.confirm()

    assert failed_before(stored, now, "scope_key", "acme") == 0
    assert failed_before(stored, now, "task_path", SYNC_BANK) > 0


def test_retry_all_failed_of_a_task(operator, stored):
    now = stored("SELECT now()")
    assert failed_before(stored, now, "task_path", SYNC_BANK) > 0

    operator.click("link", "Retry all failed of this task")
    operator.confirm()

    assert failed_before(stored, now, "task_path", SYNC_BANK) == 0
    assert failed_before(stored, now, "task_path", SYNC_BANK.replace("sync_bank", "call_webhook")) > 0


def test_cancel_all_of_a_tenant(operator, page, stored):
    operator.click("link", "Acme Trading", within="#tenantfair-waits")
    operator.click("link", "Cancel all due runs")
    expect(page.locator(".tenantfair-question")).to_have_text(re.compile(r"1\d,\d{3} runs will be cancelled"))
    operator.confirm()

    assert stored("SELECT count(*) FROM tenantfair_run WHERE scope_key = 'acme' AND wake_at <= now()") == 0
    cancelled = "SELECT array_agg(DISTINCT scope_key::text) FROM tenantfair_run WHERE status = 'cancelled'"
    assert stored(cancelled) == ["acme"]
    assert stored("SELECT actor FROM tenantfair_auditentry WHERE action = 'cancel_many'") == "admin"
