"""The limits of a queue and the end of its pause: in code, in the settings, and as operators see them."""

import random
import string
from datetime import timedelta
from io import StringIO

import pytest
from django.core import checks
from django.core.management import call_command
from django.db.models import F

from tenantfair import audit, doctor, monitoring, policy, runs, task
from tenantfair.exceptions import InactiveEngine, InvalidOption, StaleVersion
from tenantfair.models import AuditEntry, Policy, Run
from tenantfair.monitoring import pacing
from tenantfair.policy import QueueLimit
from tenantfair.testing import drain
from tests.support.factories import claim, run_in, worker_status
from tests.support.monitoring.figures import add_runs, ago, waits_by_cause
from tests.support.tasks import add

pytestmark = pytest.mark.django_db

BAD = [{"cap": 0}, {"cap": True}, {"cap": "2"}, {"rate": 5}, {"burst": 2}, {"rate": "1/s", "burst": 10**9}]
FULL = [({"cap": 1}, "at_cap"), ({"rate": "1/h"}, "rate_limited")]


def test_only_what_is_given_changes_and_the_history_has_each_change(initialised):
    AuditEntry.objects.all().delete()
    assert policy.limit_queue("q", cap=2, rate="5 per second").queue_limits["q"] == QueueLimit(
        cap=2, rate="5/s"
    )
    assert policy.limit_queue("q", burst=3).queue_limits["q"] == QueueLimit(cap=2, rate="5/s", burst=3)
    assert policy.limit_queue("q", rate=None).queue_limits["q"] == QueueLimit(cap=2)
    with pytest.raises(StaleVersion):
        policy.limit_queue("q", cap=9, expected_version=1)
    assert policy.limit_queue("q", cap=None).queue_limits == {}

    entries = list(AuditEntry.objects.order_by("pk"))
    assert (len(entries), entries[-1].before) == (4, {"queue_limits": {"q": {"cap": 2}}})


@pytest.mark.parametrize("options", [*BAD, {}, {"name": "", "cap": 1}])
def test_a_bad_limit_writes_nothing(initialised, options):
    before = policy.get_default()
    with pytest.raises(InvalidOption):
        policy.limit_queue(**{"name": "q"} | options)
    assert policy.get_default() == before


@pytest.mark.parametrize(
    "value", [*({"q": each} for each in BAD), {"q": 3}, {"q": {"rat": 1}}, {"": {}}, "{}"]
)
def test_a_bad_setting_fails_the_checks(settings, value):
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_LIMITS": value}
    assert any("QUEUE_LIMITS" in each.msg and each.is_serious() for each in checks.run_checks())


def test_the_checks_name_an_unknown_queue(settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_LIMITS": {"lmm": {"cap": 1}}}
    assert "tenantfair.W006" in {each.id for each in checks.run_checks()}


def test_the_fifo_engine_refuses_limits(settings):
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    with pytest.raises(InactiveEngine, match="single"):
        policy.limit_queue("q", cap=1)
    settings.TENANTFAIR = {"TENANT_MODE": "none", "QUEUE_LIMITS": {"q": {"cap": 1}}}
    assert any("QUEUE_LIMITS" in each.msg and "FIFO" in each.msg for each in checks.run_checks())


def test_a_change_at_run_time_lasts_until_that_queues_setting_changes(settings):
    def start(**caps):
        settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_LIMITS": {q: {"cap": n} for q, n in caps.items()}}
        return {name: limit.cap for name, limit in policy.synchronize().policy.queue_limits.items()}

    assert start(a=1, b=1) == {"a": 1, "b": 1}
    for name in "abc":
        policy.limit_queue(name, cap=9)
    assert not policy.synchronize().changed
    assert start(a=1, b=2) == {"a": 9, "b": 2, "c": 9}
    assert start() == {"c": 9}


def test_drain_keeps_the_limit_in_a_project_without_tenants(settings):
    settings.TENANTFAIR = {
        "TENANT_MODE": "single",
        "QUEUE_LIMITS": {"default": {"cap": 1, "rate": "1/h", "burst": 2}},
    }
    for _ in range(9):
        add.enqueue(1, 2)
    assert [len(drain()), len(drain()), len(drain(now="210m"))] == [2, 0, 3]


def test_a_pause_ends_by_itself_and_is_never_shortened(initialised):
    runs.enqueue(add, args=[1, 2], tenant_id="a")
    for length in ("1h", "3h", "2h"):
        policy.pause_queue("default", until=length)
    assert [len(drain(now="150m")), len(drain(now="190m"))] == [0, 1]
    assert policy.get_default().queue_pause_ends == {}
    assert AuditEntry.objects.latest("pk").actor == "timer"


@pytest.mark.parametrize("ends", [(None, "1h"), ("1h", None)])
def test_a_pause_without_an_end_outlasts_one_with_an_end(initialised, ends):
    for until in ends:
        policy.pause_queue("default", until=until)
    drain(now="2h")
    assert policy.get_default().paused_queues == ("default",)


def test_any_resume_drops_the_end(initialised):
    policy.pause_queue("q", until="1h")
    Policy.objects.update(paused_queues=[])
    assert policy.get_default().queue_pause_ends == {}


@pytest.mark.parametrize("until", ["soon", "0s", timedelta(seconds=-1)])
def test_a_bad_end_pauses_nothing(initialised, until):
    with pytest.raises(InvalidOption):
        policy.pause_queue("q", until=until)
    assert policy.get_default().paused_queues == ()


@pytest.mark.parametrize(("options", "reason"), FULL)
@pytest.mark.django_db(transaction=True)
def test_a_full_queue_is_the_reason_for_a_wait_and_no_stall(initialised, options, reason):
    worker_status()
    policy.limit_queue("llm", **options)
    add_runs(["a", "b"], 2, queue_name="llm", wake_at=ago(3600))
    claim(8)

    assert (monitoring.problems(), list(waits_by_cause())) == ([], [reason])
    assert "stalled" not in {each.kind for each in doctor.examine().findings}
    assert policy.inspect("b").held_by == reason
    why = runs.explain(run_in("queued", tenant_id="b", queue_name="llm", wake_at=ago(1)).run_id)
    assert (why.reason, why.limited_by, why.ahead) == (reason, "queue_limit", 2)
    assert all(word in runs.explain_tenant("b").sentence for word in ("llm", "shared"))
    other = runs.explain(run_in("queued", tenant_id="b", wake_at=ago(1)).run_id)
    assert (other.reason, other.ahead) == ("awaiting_turn", 0)


@pytest.mark.parametrize(("options", "reason"), FULL)
@pytest.mark.parametrize("unused_for", [0, 600])
def test_room_is_a_stall_only_if_it_stays_unused(initialised, options, reason, unused_for):
    worker_status()
    policy.limit_queue("llm", **options)
    add_runs("b", queue_name="llm", wake_at=ago(3600))
    add_runs("a", 1, "completed", queue_name="llm", finished_at=ago(unused_for))
    Policy.objects.update(queue_buckets={"llm": ago(3600 + unused_for).isoformat()})

    found = [each.kind for each in monitoring.problems()], list(waits_by_cause())
    assert found == ((["stalled"], ["awaiting_turn"]) if unused_for else ([], [reason]))


@pytest.mark.parametrize(("age", "cap", "is_warned"), [(90, 4, True), (1, 4, False), (90, 5, False)])
def test_health_and_explain_name_the_tenant_whose_runs_fill_the_cap(
    initialised, admin_client, age, cap, is_warned
):
    worker_status(threads=10)
    policy.limit_queue("llm", cap=cap)
    policy.put_override("hanging", 4)
    add_runs("hanging", 9, queue_name="llm", wake_at=ago(100))
    claim(8)
    Run.objects.exclude(claim_token=None).update(last_attempted_at=ago(age))
    assert (monitoring.warnings(), runs.explain_tenant("hanging").held_by) == ([], None)
    add_runs("quiet", queue_name="llm", wake_at=ago(80))

    found = [(each.kind, each.wait.scope_key, each.held_by) for each in monitoring.warnings()]
    assert found == [("long_at_cap", "quiet", "hanging")] * is_warned
    dashboard = admin_client.get("/admin/tenantfair/dashboard/").text
    assert ("Long runs of the tenant hanging" in dashboard) == is_warned
    call_command("tenantfair_explain", "--tenant=quiet", stdout=(output := StringIO()))
    assert ("hanging" in output.getvalue()) == (cap == 4)
    assert "hanging" not in str(runs.explain_tenant("quiet"))


def test_no_name_of_a_limited_queue_can_stop_the_claim(initialised, settings):
    longest = "".join(random.Random(0).choices(string.ascii_letters, k=2600))
    with pytest.raises(InvalidOption, match="at most 2600 bytes"):
        policy.limit_queue(longest + "x", cap=1)
    policy.limit_queue(longest + "x", cap=None)
    policy.limit_queue(longest, cap=1)
    runs.enqueue(add, args=[1], tenant_id="acme")
    assert len(drain()) == 1

    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_LIMITS": {longest + "x": {"cap": 1}}}
    assert any("at most 2600 bytes" in message.msg for message in checks.run_checks())


@pytest.mark.parametrize(("options", "reason"), FULL)
def test_between_two_runs_the_shared_limit_is_still_the_reason(initialised, options, reason):
    worker_status()
    policy.limit_queue("llm", **options)
    add_runs("b", queue_name="llm", wake_at=ago(3600))
    add_runs("a", 1, "completed", queue_name="llm", finished_at=ago(0))
    Policy.objects.update(queue_buckets={"llm": ago(3600).isoformat()})

    why = pacing.explain_tenant("b", using="default")

    assert (why.reason, why.limited_by) == (reason, "queue_limit")


@task
def throttled():
    for name in ("q", "r", "q"):
        policy.pause_queue(name, until="1m" if name == "q" else "2m")


def test_the_history_has_one_pause_of_tasks_an_hour_and_every_pause_of_an_operator(initialised):
    def recorded(pause=lambda: throttled.using(tenant="acme").enqueue()):
        before = list(AuditEntry.objects.values_list("pk", flat=True))
        pause()
        drain(now="5m")
        assert not policy.get_default().paused_queues
        return set(AuditEntry.objects.exclude(pk__in=before).values_list("actor", flat=True))

    assert [recorded() for _ in range(3)] == [{"a task", "timer"}, set(), set()]
    AuditEntry.objects.update(at=F("at") - timedelta(hours=1))
    assert recorded() == {"a task", "timer"}
    for _ in range(2):
        with audit.acting_as("ada"):
            assert recorded(lambda: policy.pause_queue("q", until="1m")) == {"ada", "timer"}
    assert recorded() == {"a task", "timer"}
