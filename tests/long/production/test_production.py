"""Through each incident, each result is its own tenant's, and each error, span and log line arrives."""

import shutil
import signal
from urllib.error import HTTPError

import pytest

from tests.long.processes.stage import require_init
from tests.long.production.deployment import deployed, until

pytestmark = pytest.mark.skipif(not shutil.which("redis-server"), reason="needs redis-server")

# How each task ends: with this error, or with a result after this many look-ups.
ERRORS = {"fail": "LookupError", "overrun": "TaskTimeout"}
LOOK_UPS = {"book": 2, "fetch": 1, "convert": 2, "mail": 1}


@pytest.fixture(scope="module", params=["threads", "threads as PID 1", "processes as PID 1"])
def shop(request, tmp_path_factory):
    pool, _, as_init = request.param.partition(" as ")
    if as_init:
        require_init()
    with deployed(tmp_path_factory.mktemp("shop"), pool) as shop:
        shop.as_init = bool(as_init)
        yield shop


def one_of_each(shop, *tenants):
    return [shop.enqueue(tenant, task)[0] for tenant in tenants for task in ("book", "fetch", "fail")]


def hold(shop, name, *tenants):
    """Return a gate, and two runs of each tenant that wait there."""
    gate = shop.collected.gates[name]
    orders = [shop.enqueue(tenant, task, name)[0] for tenant in tenants for task in ("book", "fetch")]
    until(lambda: len(gate.arrivals) == len(orders), "the runs start")
    return gate, orders


def until_logged(shop, event, since):
    until(lambda: any(each.get("event") == event for each in shop.collected.records[since:]), event)


def verify(shop, orders):
    for order in orders:
        run = shop.finished(order)
        if order.task in ERRORS:
            assert (run["status"], run["failures"]) == ("failed", 1)
        else:
            assert not run["errors"], run["errors"][0]["traceback"]
            assert order.task == "mail" or set(run["result"]) == {order.tenant}
    for order in orders:
        verify_log(shop.collected.records, order)
        verify_spans(shop.collected.spans, order)
        verify_events(shop.collected.events, order)


def verify_log(records, order):
    def lines(text):
        return [each["msg"] for each in records if order.run_id in each["msg"] and text in each["msg"]]

    (own,) = until(lambda: lines("] ended "), f"the last line of {order} arrives")
    assert f"customer={order.tenant} " in own
    ending = "failed" if order.task in ERRORS else "completed"
    until(lambda: lines(f"shop.tasks.{order.task} {ending}"), f"the worker's line for {order} arrives")


def verify_spans(spans, order):
    def attempts():
        return [each for each in spans if each.attributes.get("messaging.message.id") == order.run_id]

    def customers():
        return [each.attributes["customer"] for each in spans if (each.parent, each.name) == wanted]

    (attempt,) = until(attempts, f"the span of {order} arrives")
    wanted = (attempt.id, "look up")
    assert attempt.trace == order.trace
    assert attempt.attributes.get("error.type", "").rpartition(".")[2] == ERRORS.get(order.task, "")
    assert customers() == [order.tenant] * LOOK_UPS.get(order.task, 0)


def verify_events(events, order):
    def own():
        return [each for each in events if each.get("tags", {}).get("tenantfair.run_id") == order.run_id]

    if order.task in ERRORS:
        (event,) = until(own, f"the error of {order} arrives")
        assert event["exception"]["values"][-1]["type"] == ERRORS[order.task]
        assert event["tags"]["customer"] == order.tenant
    else:
        assert own() == []


def test_a_request_that_fails_leaves_no_run(shop):
    with pytest.raises(HTTPError, match="500") as refusal:
        shop.enqueue("unlucky", "book", fails=True)
    refusal.value.close()

    assert shop.query("SELECT id FROM tenantfair_run WHERE tenant_id = 'unlucky'") == []


@pytest.mark.parametrize(
    ("task", "flags"), [("book", []), ("fetch", ["--event-loop"])], ids=["threads", "loop"]
)
def test_quiet_tenants_are_served_during_a_flood_of_long_runs(shop, task, flags):
    gate = shop.collected.gates[task]
    flood = shop.enqueue("noisy", task, task, count=200)
    with shop.worker(*flags):
        until(lambda: gate.arrivals, "the flood starts")

        verify(shop, one_of_each(shop, "quiet-1", "quiet-2", "quiet-3"))

        gate.opened.set()
        verify(shop, flood + one_of_each(shop, "quiet-1", "quiet-2"))


def test_a_tasks_queries_are_traced_and_the_workers_polls_are_not(shop):
    with shop.worker():
        verify(shop, shop.enqueue("traced", "book"))

    spans = shop.collected.spans
    attempts = {span.id for span in spans if span.name == "process default"}
    assert any(span.name == "SELECT" and span.parent in attempts for span in spans)
    statements = {span.attributes.get("db.statement", "") for span in spans}
    assert [each for each in statements if "LISTEN" in each or '"tenantfair_survey"' in each] == []


def test_tasks_that_ask_for_a_process_share_no_connection_and_lose_no_report(shop):
    with shop.worker():
        verify(shop, [shop.enqueue(tenant, task)[0] for tenant in "abc" for task in ("convert", "mail")])


def test_a_time_limit_fails_only_the_late_runs(shop):
    with shop.worker():
        gate, neighbours = hold(shop, "limit", "punctual")

        verify(shop, shop.enqueue("late", "overrun"))

        gate.opened.set()
        # That tenant's runs are isolated now.
        verify(shop, neighbours + shop.enqueue("late", "overrun") + one_of_each(shop, "late", "punctual"))


def test_the_runs_of_a_killed_worker_start_again_and_share_no_connection(shop):
    tenants = ["acme", "globex", "initech"]
    with shop.worker() as worker:
        gate, orders = hold(shop, "kill", *tenants)
        worker.signal(signal.SIGKILL)

    with shop.worker():
        until(lambda: len(set(gate.arrivals)) == 2 * len(orders), "each run starts again")
        gate.opened.set()

        verify(shop, orders + one_of_each(shop, *tenants))


def test_a_deployment_lets_running_tasks_finish_and_loses_no_report(shop):
    since = len(shop.collected.records)
    with shop.worker() as old:
        gate, orders = hold(shop, "deployment", "hooli", "umbrella")
        shop.manage("migrate")
        old.signal(signal.SIGTERM)
        until_logged(shop, "worker_draining", since)
        later = one_of_each(shop, "hooli", "umbrella")

        with shop.worker():
            gate.opened.set()

            assert old.exit_code() == 0
            verify(shop, orders + later)
    assert len(gate.arrivals) == len(orders)
