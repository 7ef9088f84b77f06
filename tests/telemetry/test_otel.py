"""The trace of an enqueue goes on in one span for each attempt."""

import threading
from datetime import timedelta

import pytest
from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode

from tenantfair import policy, runs
from tenantfair.exceptions import TaskTimeout
from tenantfair.execution import execute
from tenantfair.execution.execute import fail_attempt
from tenantfair.models import Run
from tenantfair.runs import Completed
from tenantfair.telemetry import otel
from tenantfair.telemetry.failures import flush_reports
from tenantfair.testing import drain
from tenantfair.worker import Worker
from tests.execution.test_execute import lease_on
from tests.support.factories import policy_in_force
from tests.support.worker_parts import run_until_idle, running, until
from tests.telemetry import tasks

pytestmark = pytest.mark.django_db

WAYS = {
    "enqueue": lambda tenant: runs.enqueue(tasks.traced, tenant_id=tenant),
    "many": lambda tenant: runs.enqueue_many([runs.NewRun(task=tasks.traced, tenant_id=tenant)])[0],
    "keyed": lambda tenant: runs.enqueue(tasks.traced, tenant_id=tenant, unique_key="key"),
}


@pytest.fixture
def provider(monkeypatch):
    provider = TracerProvider(shutdown_on_exit=False)
    # set_tracer_provider() works once in a process.
    monkeypatch.setattr(trace, "_TRACER_PROVIDER", provider)
    monkeypatch.setattr(otel, "_warned", set())
    yield provider
    provider.shutdown()


@pytest.fixture
def spans(provider):
    exporter = InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    return lambda name="process default": [s for s in exporter.get_finished_spans() if s.name == name]


def request():
    return trace.get_tracer("shop").start_as_current_span("request")


def remote_span(state=()):
    """Enter a span as it arrives in a request's headers."""
    origin = trace.SpanContext(0xABC, 0xDEF, True, trace.TraceFlags(1), trace.TraceState(list(state)))
    return trace.use_span(trace.NonRecordingSpan(origin))


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("tenant", ["acme", None], ids=["tenant_fair", "legacy"])
def test_an_attempt_continues_the_trace_of_its_enqueue(spans, settings, way, tenant):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "TENANT_MODE": "required" if tenant else "none"}
    policy_in_force(**{} if tenant else {"admission_mode": "legacy"})
    with remote_span([("vendor", r"a\b c")]), request() as origin:
        WAYS[way](tenant)

    drain()

    (attempt,), (own,) = spans(), spans("own")
    assert attempt.context.trace_id == 0xABC
    assert attempt.parent.span_id == attempt.links[0].context.span_id == origin.context.span_id
    assert attempt.context.trace_state["vendor"] == r"a\b c"
    assert own.parent == attempt.context


@pytest.mark.parametrize("way", WAYS)
def test_nothing_is_stored_outside_a_span(provider, way):
    assert Run.objects.get(run_id=WAYS[way]("acme")).trace_context is None


def test_neither_baggage_nor_an_overlong_state_is_stored():
    token = context.attach(baggage.set_baggage("user", "secret"))
    with remote_span((f"vendor{n}", "x" * 200) for n in range(3)):
        WAYS["enqueue"]("acme")
    context.detach(token)

    assert Run.objects.get().trace_context == f"00-{0xABC:032x}-{0xDEF:016x}-01"


def test_a_run_that_holds_a_unique_key_keeps_its_own_trace(spans):
    policy.synchronize()
    for _ in range(2):
        with request():
            WAYS["keyed"]("acme")

    drain()

    assert [span.parent.span_id for span in spans()] == [spans("request")[0].context.span_id]


def test_a_span_has_the_messaging_attributes_and_no_payload_or_tenant(spans):
    lease = lease_on(tasks.traced, "secret")

    execute(lease, worker_id="w1")

    (span,) = spans()
    assert (span.kind, span.status.status_code, span.parent) == (SpanKind.CONSUMER, StatusCode.UNSET, None)
    assert dict(span.attributes) == {
        "messaging.system": "tenantfair",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": "default",
        "messaging.message.id": str(lease.run_id),
        "messaging.client.id": "w1",
        "tenantfair.task": "tests.telemetry.tasks.traced",
        "tenantfair.attempt": 1,
        "tenantfair.failures": 0,
        "tenantfair.outcome": "completed",
    }


def test_log_tenants_adds_the_tenant(spans, settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "LOG_TENANTS": True}

    execute(lease_on(tasks.traced))

    assert spans()[0].attributes["tenantfair.tenant"] == "acme"


def test_each_failed_attempt_is_a_span_with_the_class_of_its_error_and_not_its_message(spans):
    policy.synchronize()
    with request() as origin:
        runs.enqueue(tasks.fails, args=["secret"], tenant_id="acme", retry_limit=1)

    drain()
    Run.objects.exclude(wake_at=None).update(wake_at=Run.objects.get().enqueued_at - timedelta(seconds=1))
    drain()

    assert [span.attributes["tenantfair.outcome"] for span in spans()] == ["retry", "failed"]
    for span in spans():
        assert span.parent.span_id == origin.context.span_id
        assert span.status.status_code == StatusCode.ERROR
        assert span.attributes["error.type"] == "builtins.KeyError"
        assert "secret" not in span.to_json()


def test_the_spans_of_a_coroutine_are_children_too(spans):
    execute(lease_on(tasks.traced_async))

    assert [span.parent for span in spans("own")] == [spans()[0].context] * 2


@pytest.mark.django_db(transaction=True)
def test_coroutines_on_a_shared_loop_keep_their_spans_apart(spans):
    for _ in range(3):
        runs.enqueue(tasks.traced_async, tenant_id="acme")

    run_until_idle(event_loop=True)

    parents = [span.parent for span in spans("own")]
    assert [parents.count(span.context) for span in spans()] == [2] * 3


def test_what_a_task_enqueues_continues_its_trace(spans):
    policy.synchronize()
    runs.enqueue(tasks.enqueues, tenant_id="acme")

    drain()

    first, second = spans()
    assert second.parent.span_id == first.context.span_id


@pytest.mark.django_db(transaction=True)
def test_nothing_reaches_the_next_task_of_a_thread_or_a_periodic_run(spans, settings):
    entry = {"task": "tests.telemetry.tasks.traced", "every": 1, "tenant": "acme"}
    settings.TENANTFAIR = {**settings.TENANTFAIR, "PERIODIC": {"tick": entry}}
    policy_in_force()
    with request():
        runs.enqueue(tasks.leaves_a_span_current, tenant_id="acme")
    runs.enqueue(tasks.traced, tenant_id="acme")

    with running(Worker(concurrency=1, listen=False, interval=0.05)):
        until(lambda: len(spans()) >= 3, "a periodic run has run too")

    first, *others = spans()
    assert first.parent is not None
    assert {span.parent for span in others} == {None}
    assert [span.parent for span in spans("own")] == [span.context for span in others]


@pytest.mark.parametrize("stored", ["", " ", "junk", f"00-{'0' * 32}-{'0' * 16}-01", "ü ü=\n", "x" * 10_000])
def test_a_malformed_context_starts_a_new_trace(spans, stored):
    assert isinstance(execute(lease_on(tasks.traced, trace_context=stored)), Completed)

    assert [span.parent for span in spans()] == [None]


@pytest.mark.parametrize("hook", ["on_start", "on_end"])
def test_a_broken_processor_fails_no_run_and_is_logged_once(provider, caplog, hook):
    def broken(*_, **__):
        raise SystemExit  # the SDK catches ordinary exceptions itself

    provider.add_span_processor(type("Broken", (SpanProcessor,), {hook: broken})())

    for _ in range(2):
        assert isinstance(execute(lease_on("tests.support.tasks.add", 1)), Completed)

    assert [record.event for record in caplog.records if record.name == "tenantfair.tracing"] == [
        "tracing_failed"
    ]
    assert not otel._open_spans


def test_the_worker_ends_and_exports_the_one_span_of_a_stuck_task(provider):
    exporter = InMemorySpanExporter()
    provider.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=600_000))
    lease = lease_on(tasks.holds)
    thread = threading.Thread(target=execute, args=[lease])
    thread.start()
    try:
        assert tasks.started.wait(60)
        fail_attempt(lease, TaskTimeout("late"), using="default", worker_id="w1")
        flush_reports(60)
        (span,) = exporter.get_finished_spans()
    finally:
        tasks.may_end.set()
        thread.join()

    provider.force_flush()
    assert exporter.get_finished_spans() == (span,)
    assert span.attributes["error.type"] == "tenantfair.exceptions.TaskTimeout"
