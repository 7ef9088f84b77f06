"""The threads that each queue could use: under every limit, beyond the bounds, and beside real claims."""

import random
from collections import Counter
from datetime import timedelta

import pytest
from django.db import connection, transaction
from django.utils import timezone

from tenantfair import monitoring, policy, runs
from tenantfair.db import Database
from tenantfair.exceptions import InvalidOption
from tenantfair.models import Policy, Run
from tenantfair.monitoring import wanted as module
from tests.support.factories import claim, policy_in_force, run_in
from tests.support.tasks import add, echo

pytestmark = pytest.mark.django_db

QUEUES = ["default", "mail"]


@pytest.fixture(autouse=True)
def _policy(db):
    policy_in_force(max_active=4)


def wanted():
    """Return the threads of `default`, of `mail` and of all other queues."""
    return tuple(map(int, monitoring.wanted_threads(QUEUES).values()))


def is_exact():
    return all(count.is_exact for count in monitoring.wanted_threads(QUEUES).values())


def due(number, tenant="acme", queue="default", **columns):
    for _ in range(number):
        run_in("queued", tenant_id=tenant, queue_name=queue, **columns)


def running(number, tenant="acme", queue="default"):
    for _ in range(number):
        run_in("claimed", tenant_id=tenant, queue_name=queue, claimed_at=timezone.now())


def claim_all(queues=None):
    """Claim until nothing is left, and return the number of leases by queue."""
    granted = Counter()
    while True:
        batch = claim(256, queues=queues)
        granted.update(lease.queue_name for lease in batch.leases)
        if batch.call.exhausted:
            return granted


def test_an_idle_database_has_a_zero_for_each_queue():
    assert monitoring.wanted_threads(QUEUES) == dict.fromkeys([*QUEUES, "(other)"], monitoring.Count(0))


@pytest.mark.parametrize("queues", ["default", [], [""], [1], ["a\0"], None])
def test_anything_but_a_list_of_names_is_refused(queues):
    with pytest.raises(InvalidOption, match="queues"):
        monitoring.wanted_threads(queues)


@pytest.mark.parametrize("state", ["scheduled", "waiting", "poisoned", "completed", "failed", "cancelled"])
def test_a_run_that_is_not_due_needs_no_thread(state):
    run_in(state)

    assert wanted() == (0, 0, 0)


def test_each_tenant_counts_up_to_its_own_cap():
    policy.put_override("globex", 2)
    running(1)
    due(9)
    due(9, "globex")
    due(1, "initech", "mail")

    assert (wanted(), is_exact()) == ((6, 1, 0), True)


def test_a_tenant_in_debt_counts_its_admitted_runs_and_no_more():
    running(5)
    run_in("ready")
    run_in("claimed")  # Its lease has expired.
    due(3)

    assert wanted() == (7, 0, 0)


def test_an_expired_lease_needs_no_thread_while_recovery_is_manual():
    policy_in_force(lease_recovery="manual")
    run_in("claimed")

    assert wanted() == (0, 0, 0)


def test_queues_share_their_tenants_room():
    due(9)
    due(9, queue="mail")

    assert wanted() == (2, 2, 0)


@pytest.mark.parametrize("busy", [3, 4])
def test_a_queue_keeps_a_thread_while_another_takes_all_of_its_tenants_slots(busy):
    running(busy)
    due(9)
    due(9, queue="mail")

    assert wanted() == (4, 1, 0)


def test_members_share_their_groups_cap():
    policy.put_override("holding", 3)
    for member in ("acme", "globex"):
        policy.configure(member, parent="holding")
        due(9, member)

    assert wanted() == (3, 0, 0)


def test_the_caps_of_a_queue_count_for_each_tenant_and_for_all():
    policy_in_force(queue_caps={"mail": 2})
    policy.limit_queue("default", cap=5)
    for tenant in ("acme", "globex"):
        due(5, tenant)
        due(5, tenant, "mail")

    assert wanted() == (5, 4, 0)


@pytest.mark.parametrize(("rate", "between_tokens"), [("2/m", 1), ("1/h", 0)])
@pytest.mark.parametrize("owner", ["tenant", "group", "queue"])
def test_a_rate_counts_its_tokens_and_keeps_a_thread_if_the_next_comes_soon(owner, rate, between_tokens):
    if owner == "queue":
        policy.limit_queue("default", rate=rate, burst=3)
    else:
        policy.configure("acme", parent="holding")
        policy.configure("acme" if owner == "tenant" else "holding", rate=rate, burst=3)
    due(9)
    assert wanted() == (3, 0, 0)

    runs.finish([runs.Completed(lease, None) for lease in claim(9).leases])

    assert wanted() == (between_tokens, 0, 0)


@pytest.mark.parametrize(("rate", "cap", "expected"), [("5/m", 100, 8), ("2/m", 100, 6), ("5/m", 5, 5)])
@pytest.mark.parametrize("owner", ["acme", "holding", "queue"])
def test_a_minutes_tokens_count_up_to_the_running_runs_and_the_cap(owner, rate, cap, expected):
    policy.configure("acme", parent="holding")
    policy.put_override("acme", cap)
    if owner == "queue":
        policy.limit_queue("default", rate=rate)
    else:
        policy.configure(owner, rate=rate)
    running(3)
    due(20)
    assert len(claim(9).leases) == 1

    assert wanted() == (expected, 0, 0)


@pytest.mark.parametrize(
    "limit",
    [
        lambda rate: {"DEFAULT_RATE": rate},
        lambda rate: {"QUEUE_LIMITS": {"mail": {"rate": rate}}},
        lambda rate: {"QUEUE_RATES": {"mail": rate}},
    ],
)
def test_a_rate_that_is_raised_in_the_settings_asks_for_a_worker_to_store_it(settings, limit):
    settings.TENANTFAIR = settings.TENANTFAIR | limit("1/h")
    policy.synchronize()
    due(3, queue="mail")
    runs.finish([runs.Completed(lease, None) for lease in claim(9).leases])
    assert wanted() == (0, 0, 0)

    settings.TENANTFAIR = settings.TENANTFAIR | limit("1/s")
    assert wanted() == (0, 1, 0)


@pytest.mark.parametrize(
    "pause",
    [
        lambda: policy.pause("acme"),
        lambda: policy.pause("holding"),
        lambda: policy.pause_queue("default"),
        lambda: policy.pause_task(add),
        policy.pause_domain,
    ],
    ids=["tenant", "group", "queue", "task", "domain"],
)
def test_a_pause_leaves_only_the_running_runs(pause):
    policy.configure("acme", parent="holding")
    running(2)
    pause()
    due(3)
    run_in("ready")
    run_in("claimed")

    assert wanted() == (2, 0, 0)


def test_runs_behind_those_of_a_paused_task_count():
    policy.pause_task(add)
    due(9)
    due(2, task_path=echo.module_path)

    assert (wanted(), is_exact()) == ((2, 0, 0), True)


def test_a_serial_key_counts_one_run():
    for key in "aaabb":
        runs.enqueue(add, args=[1], tenant_id="acme", serial_key=key)

    assert wanted() == (2, 0, 0)


@pytest.mark.parametrize("is_running", [False, True])
def test_a_busy_key_counts_one_although_it_moves_on_between_any_two_statements(is_running):
    runs.enqueue_many([runs.NewRun(task=echo, tenant_id="acme", serial_key="a")] * 20)
    leases = list(claim().leases) if is_running else []

    def move_on(execute, *statement):
        connection.execute_wrappers.remove(move_on)
        if leases:
            runs.finish([runs.Completed(leases.pop(), None)])
            Database("default").execute("fold_counts")
        else:
            leases.extend(claim().leases)
        connection.execute_wrappers.append(move_on)
        return execute(*statement)

    with connection.execute_wrapper(move_on):
        assert wanted() == (1, 0, 0)


def test_the_fifo_engine_has_no_limits(settings):
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    policy_in_force(admission_mode="legacy", max_active=4)
    running(1)
    due(9)
    run_in("claimed", queue_name="mail", tenant_admitted_at=None)

    assert (wanted(), is_exact()) == ((10, 1, 0), True)


@pytest.mark.parametrize("has_row", [True, False])
def test_before_the_first_worker_a_backlog_asks_for_one_thread(has_row):
    Policy.objects.all().delete()
    if has_row:
        Policy.objects.create()
    assert (wanted(), is_exact()) == ((0, 0, 0), True)

    due(9, queue="mail")

    assert (wanted(), is_exact()) == ((0, 1, 0), False)


def insert(number, tenant, queue="'default'"):
    """Insert due runs, whose tenant and queue are expressions of their number `n`."""
    with connection.cursor() as cursor:
        cursor.execute(
            "INSERT INTO tenantfair_run (tenant_id, queue_name, task_path, wake_at)"
            f" SELECT {tenant}, {queue}, 'shop.sync', now() FROM generate_series(1, {number}) AS n"
        )
        cursor.execute("SELECT tenantfair_fold()")


@pytest.mark.slow
def test_ten_thousand_invented_queues_are_one_key_and_hide_no_other_tenant():
    insert(10_000, "'noisy'", "'q' || n")
    due(9)

    assert monitoring.wanted_threads(QUEUES) == {
        "default": monitoring.Count(4),
        "mail": monitoring.Count(0),
        "(other)": monitoring.Count(4),
    }


class TestBeyondTheBounds:
    @pytest.fixture(autouse=True)
    def _small_bounds(self, monkeypatch):
        monkeypatch.setattr(module, "TENANTS", 12)
        monkeypatch.setattr(module, "RUNS", 60)

    def test_a_long_backlog_is_a_lower_bound(self):
        policy.put_override("acme", 1000)
        insert(100, "'acme'")

        assert (wanted(), is_exact()) == ((60, 0, 0), False)

    def test_many_tenants_are_a_lower_bound_and_hide_no_other_queue(self):
        insert(40, "'t' || n")
        insert(40, "'u' || n", "'mail'")
        assert (wanted(), is_exact()) == ((8, 8, 0), False)

        with connection.cursor() as cursor:  # as after a write that frees a slot
            cursor.execute("UPDATE tenantfair_nudge SET queue_name = ''")
        assert wanted() == (12, 1, 0)
        claim_all(["nothing"])  # It leaves each tenant a nudge that names its queue.

        assert min(wanted()[:2]) >= 4

    def test_the_members_of_a_large_group_are_found(self):
        policy.put_override("holding", 3)
        for number in range(1, 21):
            policy.configure(f"t{number}", parent="holding")
        insert(20, "'t' || n")
        claim_all(["nothing"])

        assert wanted() == (3, 0, 0)

    @pytest.mark.parametrize("queue", ["mail", "unnamed"])
    def test_runs_behind_many_blocked_tenants_get_a_worker_that_uncovers_them(self, queue):
        insert(40, "'t' || n")
        for number in range(1, 41):
            policy.pause(f"t{number}")
        due(3, "last", queue)
        assert wanted() == (1, 3 if queue == "mail" else 1, 0)

        claim_all(["nothing"])
        assert wanted() == ((0, 3, 0) if queue == "mail" else (0, 0, 3))

        runs.finish([runs.Completed(lease, None) for lease in claim(9).leases])
        assert wanted() == (0, 0, 0)

    def test_a_run_behind_a_long_backlog_of_a_paused_task_gets_a_thread(self):
        policy.pause_task(add)
        due(61)
        due(1, task_path=echo.module_path)

        assert (wanted(), is_exact()) == ((1, 0, 0), False)

    def test_a_parked_tenant_keeps_a_thread_between_two_tokens(self):
        for number in range(20):
            run_in("scheduled", tenant_id=f"t{number}")
        policy.configure("acme", rate="2/m")
        due(3, queue="mail")
        runs.finish([runs.Completed(lease, None) for lease in claim(9).leases])
        claim_all()

        assert wanted() == (0, 1, 0)


def generate(rng, has_shared_limits):
    """Create tenants with random limits and runs. No rate gives another token during the test."""
    tenants = [f"t{number}" for number in range(rng.randint(1, 6))]
    policy_in_force(max_active=rng.randint(1, 8), queue_caps=rng.choice([{}, {"mail": rng.randint(1, 3)}]))
    for tenant in tenants[1:]:
        if rng.random() < 0.5:
            policy.configure(tenant, parent=rng.choice([tenants[0], "holding"]))
    for tenant in [*tenants, "holding"]:
        if rng.random() < 0.4:
            policy.put_override(tenant, rng.randint(1, 9))
        if rng.random() < 0.25:
            policy.configure(tenant, rate="1/h", burst=rng.randint(1, 4))
        if rng.random() < 0.1:
            policy.pause(tenant)
    for queue in QUEUES:
        if has_shared_limits and rng.random() < 0.7:
            policy.limit_queue(queue, **rng.choice([{"cap": rng.randint(1, 6)}, {"rate": "1/h", "burst": 3}]))
        if rng.random() < 0.1:
            policy.pause_queue(queue)
    for _ in range(rng.randint(5, 40)):
        state = rng.choice(["queued"] * 12 + ["ready", "claimed", "claimed", "scheduled", "poisoned"])
        live = {"claimed_at": timezone.now()} if state == "claimed" and rng.random() < 0.7 else {}
        lane = {"queue_name": rng.choice([*QUEUES, "unnamed"]), "priority": rng.choice([0, 0, 5])}
        run_in(state, tenant_id=rng.choice(tenants), **lane, **live)


def trial(queues=None):
    with transaction.atomic():
        granted = claim_all(queues)
        transaction.set_rollback(True)
    return granted.total()


@pytest.mark.slow
@pytest.mark.parametrize("has_shared_limits", [False, True])
@pytest.mark.parametrize("seed", range(40))
def test_it_counts_what_claims_then_grant(seed, has_shared_limits):
    generate(random.Random(seed), has_shared_limits)
    names = [*QUEUES, "unnamed"]
    live = Run.objects.filter(claimed_at__gt=timezone.now() - timedelta(minutes=1))
    busy = [live.filter(queue_name=name).count() for name in names]

    found = wanted()

    for name, threads, running_now in zip(names, found, busy, strict=True):
        alone = running_now + trial([name])
        assert max(running_now, min(alone, 1)) <= threads <= max(alone, 1), name
    # Only a queue that reads 1 with nothing running can owe that thread to the minimum.
    minimums = sum(pair == (1, 0) for pair in zip(found, busy, strict=True))
    granted, starts = trial(), sum(found) - sum(busy)
    if has_shared_limits:
        # The order of the starts then matters, but no order gives less than half of the best one.
        assert granted <= 2 * starts <= 2 * (2 * granted + minimums)
    else:
        assert granted <= starts <= granted + minimums
