"""What each public function does while a tenant is current. One that the table lacks fails the test."""

import inspect
import re
from collections import Counter
from contextlib import ExitStack, contextmanager
from importlib import import_module
from types import SimpleNamespace

import pytest
from asgiref.sync import async_to_sync
from django.db import connection, connections
from django.utils.module_loading import import_string

import tenantfair
from tenantfair import policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import InvalidTenant, RunNotFound
from tenantfair.models import PeriodicTask, Run
from tenantfair.runs import Completed, NewRun
from tenantfair.tenants import tenant
from tests.support.db.many_databases import EAST
from tests.support.docs_pages import ROOT, code, table
from tests.support.factories import STATES, lease_of, policy_in_force, run_in
from tests.support.public_api import MODULES
from tests.support.tasks import echo

# Each call gets the function and the rows of one tenant.
KEEPS_TO_IT = {
    "runs.await_": lambda call, of: async_to_sync(call)(of.completed.run_id, timeout=1),
    "runs.batch_runs": lambda call, of: list(call(of.batch_id)),
    "runs.cancel": lambda call, of: call(of.claimed.run_id),
    "runs.cancel_batch": lambda call, of: call(of.batch_id),
    "runs.enqueue": lambda call, of: call(echo, unique_key="queued"),
    "runs.enqueue_batch": lambda call, of: call([NewRun.of(echo)], then=[NewRun.of(echo)]),
    "runs.enqueue_many": lambda call, of: call([NewRun.of(echo)], batch_id=of.batch_id),
    "runs.explain": lambda call, of: call(of.queued.run_id),
    "runs.get": lambda call, of: call(of.completed.run_id),
    "runs.get_batch": lambda call, of: call(of.batch_id),
    "runs.interrupt": lambda call, of: call(of.scheduled.run_id),
    "runs.retry": lambda call, of: call(of.failed.run_id),
    "runs.retry_batch": lambda call, of: call(of.batch_id),
    "runs.signal": lambda call, of: call(of.waiting.run_id, "go"),
    "runs.wait": lambda call, of: call(of.completed.run_id, timeout=1),
}
NAMES_ITS_TENANT = {
    "execution.execute": lambda call, of: call(of.lease),
    "moving.move_tenant": lambda call, of: call(of.name, source="default", target=EAST, timeout=0),
    "policy.configure": lambda call, of: call(of.name, weight=3, max_backlog=7),
    "policy.inspect": lambda call, of: call(of.name),
    "policy.inspect_many": lambda call, of: call([of.name]),
    "policy.pause": lambda call, of: call(of.name),
    "policy.put_override": lambda call, of: call(of.name, 2),
    "policy.reset_override": lambda call, of: call(of.name),
    "policy.resume": lambda call, of: (policy.pause(of.name), call(of.name)),
    "runs.cancel_many": lambda call, of: (call(tenant_id=of.name, task=echo), call(tenant_id=of.name)),
    "runs.checkpoint": lambda call, of: call(of.lease, {"page": 2}),
    "runs.explain_tenant": lambda call, of: call(of.name),
    "runs.explain_tenants": lambda call, of: call([of.name]),
    "runs.finish": lambda call, of: call([Completed(lease=of.lease, result=1)]),
    "runs.heartbeat": lambda call, of: call([of.lease]),
    "runs.remove_tenant": lambda call, of: (
        runs.finish([Completed(lease=of.lease, result=1)]),
        call(of.name),
    ),
    "runs.retry_many": lambda call, of: call(tenant_id=of.name, task=echo),
    "runs.settle": lambda call, of: call([Completed(lease=of.lease, result=1)]),
    "runs.state_of": lambda call, of: call(of.scheduled),
    "runs.status": lambda call, of: call(of.queued.run_id, tenant_id=of.name),
}
REFUSES = {"runs.prune": lambda call, of: call(older_than="0s")}
FOR_OPERATORS = [
    *("certify.certify", "certify.clean"),
    *("claim.claim_due", "claim.due_work_exists", "claim.next_claim_in", "claim.sweep"),
    *("doctor.examine", "doctor.reinstall", "doctor.repair"),
    *("leases.count_stale", "leases.reap", "leases.stale"),
    *("metrics.connect", "metrics.increment", "metrics.render", "metrics.snapshot"),
    *("monitoring.failure_groups", "monitoring.order_tenants", "monitoring.problems", "monitoring.rank"),
    *("monitoring.read", "monitoring.request_drain", "monitoring.series", "monitoring.totals"),
    *("monitoring.wanted_threads", "monitoring.warnings", "monitoring.worst_waits"),
    "monitoring.prometheus.metrics_view",
    *("policy.get_default", "policy.limit_queue", "policy.list_scopes", "policy.synchronize"),
    *("policy.pause_domain", "policy.pause_queue", "policy.pause_task"),
    *("policy.put_default", "policy.put_reaper", "policy.put_scan_budget"),
    *("policy.resume_domain", "policy.resume_queue", "policy.resume_task"),
    *("testing.assert_enqueued", "testing.assert_not_enqueued", "testing.drain", "testing.enqueued"),
]
NEEDS_NO_DATABASE = {
    "audit.acting_as": lambda call: enter(call("ada")),
    "backend.for_tenant": lambda call: call(echo, "globex"),
    "backend.task_options": lambda call: call(retry_limit=1)(echo),
    "contrib.django_tenants.current": None,  # it needs a project on django-tenants
    "current_metadata": lambda call: call(),
    "metadata": lambda call: enter(call(language="fr")),
    "process_kind": lambda call: call(),
    "task": lambda call: call(echo.func),
    "tenants.current_tenant": lambda call: call(),
    "tenants.tenant": lambda call: enter(call("globex")),
    "tenants.validate_scope": lambda call: call(None),
    "tenants.validate_tenant": lambda call: call("globex"),
    "testing.make_context": lambda call: call(echo),
    "worker.default_worker_id": lambda call: call(),
}
# In the order of the table in SECURITY.md.
KINDS = [KEEPS_TO_IT, NAMES_ITS_TENANT, REFUSES, FOR_OPERATORS]


def enter(context):
    with context:
        pass


def function(name):
    return import_string(f"tenantfair.{name}")


def public_functions():
    """Return the names of the functions that the documented modules export, without `tenantfair.`."""
    names = list(tenantfair._LAZY)
    for module in map(import_module, [*MODULES, "tenantfair.contrib.celery"]):
        own = [
            name for name, each in vars(module).items() if getattr(each, "__module__", "") == module.__name__
        ]
        exported = getattr(module, "__all__", [name for name in own if not name.startswith("_")])
        names += [f"{module.__name__}.{name}".removeprefix("tenantfair.") for name in exported]
    return {name for name in names if inspect.isfunction(inspect.unwrap(function(name)))}


def test_the_table_has_each_public_function_once():
    listed = Counter(name for kind in (*KINDS, NEEDS_NO_DATABASE) for name in kind)

    assert listed == Counter(public_functions())


def test_the_security_page_agrees_with_the_table():
    def expanded(name):
        return {each for each in public_functions() if name in (each, each.rpartition(".")[0])} or {name}

    rows = table(ROOT / "SECURITY.md", "While a tenant is current")

    assert [set().union(*map(expanded, code(row[1]))) for row in rows] == [set(kind) for kind in KINDS]


def customer(name):
    """Give a tenant runs in every state, a batch, a periodic task and limits. All have the same keys."""
    same = {"tenant_id": name, "task_path": echo.module_path}
    rows = {state: run_in(state, **same, unique_key=state, args=[name]) for state in STATES}
    batch_id = runs.enqueue_batch([NewRun.of(echo, name)] * 2, then=[NewRun.of(echo)], tenant_id=name)
    member = Run.objects.filter(batch_id=batch_id).first()
    Run.objects.filter(pk=member.pk).update(
        wake_at=None, poisoned_at=member.enqueued_at, poison_reason="test"
    )
    PeriodicTask.objects.create(name="report", tenant=name, task=echo.module_path, every=60)
    policy.configure(name, cap=5, weight=2)
    return SimpleNamespace(name=name, batch_id=batch_id, lease=lease_of(rows["claimed"]), **rows)


@pytest.fixture
def customers(transactional_db, request):
    if "move_tenant" in request.node.name:
        request.getfixturevalue("east")
    else:
        policy_in_force()
    return customer("acme"), customer("globex")


def rows_of(name):
    """Return each row of any table of ours that mentions the tenant."""
    database = Database("default")
    tables = [each for each in connection.introspection.table_names() if each.startswith("tenantfair_")]
    rows = (f"{each} {row}" for each in tables for (row,) in database.raw(f"SELECT t::text FROM {each} AS t"))
    return sorted(row for row in rows if name in row)


@contextmanager
def answers():
    """Collect the values that the database returns to this thread in the block."""

    def note(execute, sql, params, many, context):
        returned = execute(sql, params, many, context)
        if (result := context["cursor"].cursor.pgresult) is not None:
            cells = ((row, column) for row in range(result.ntuples) for column in range(result.nfields))
            values.extend(repr(result.get_value(*cell)) for cell in cells)
        return returned

    values = []
    with ExitStack() as stack:
        for each in connections.all(initialized_only=True):
            stack.enter_context(each.execute_wrapper(note))
        yield values


@contextmanager
def untouched(other):
    """Fail if the block changes a row of `other`, or reads its name or one of its ids."""
    before = rows_of(other.name)
    marks = {other.name, *re.findall(r"[0-9a-f]{8}-[0-9a-f-]{27}", " ".join(before))}
    with answers() as values:
        yield
    assert rows_of(other.name) == before
    assert [mark for mark in marks if mark in " ".join(values)] == []


@pytest.mark.parametrize("name", KEEPS_TO_IT)
def test_a_function_keeps_to_the_current_tenant(customers, name):
    acme, globex = customers

    with untouched(globex), tenant("acme"):
        if name not in ("runs.enqueue", "runs.enqueue_batch"):  # these take no id
            with pytest.raises(RunNotFound):
                KEEPS_TO_IT[name](function(name), globex)
        assert KEEPS_TO_IT[name](function(name), acme)

    assert not Run.objects.exclude(scope_key__in=["acme", "globex"]).exists()


@pytest.mark.parametrize("column", ["run_id", "batch_id"])
def test_a_status_does_not_even_read_the_run_or_batch_of_another_tenant(customers, column):
    wanted = getattr(Run.objects.filter(scope_key="globex").exclude(batch_id=None).first(), column)

    with answers() as values, pytest.raises(RunNotFound):
        runs.status(wanted, tenant_id="acme")

    assert values == []


@pytest.mark.parametrize("name", NAMES_ITS_TENANT)
def test_a_function_acts_only_for_the_tenant_that_it_names_even_if_another_is_current(customers, name):
    acme, globex = customers

    with untouched(globex), tenant("globex"):
        assert NAMES_ITS_TENANT[name](function(name), acme)


@pytest.mark.parametrize("name", REFUSES)
def test_a_function_that_would_cover_all_tenants_refuses(customers, name):
    acme, globex = customers

    with untouched(globex), tenant("acme"), pytest.raises(InvalidTenant):
        REFUSES[name](function(name), acme)


@pytest.mark.parametrize("name", [name for name, call in NEEDS_NO_DATABASE.items() if call])
def test_any_other_function_sends_no_query(db, django_assert_num_queries, name):
    with django_assert_num_queries(0), tenant("acme"):
        NEEDS_NO_DATABASE[name](function(name))


@pytest.mark.parametrize(
    "trespass",
    [
        lambda globex: runs.get(globex.queued.run_id, tenant_id="globex"),
        lambda globex: Run.objects.filter(pk=globex.queued.pk).update(priority=1),
    ],
    ids=["read", "write"],
)
def test_the_check_notices_a_call_that_reaches_the_other_tenant(customers, trespass):
    with pytest.raises(AssertionError), untouched(customers[1]):
        trespass(customers[1])
