"""A tenant's options: set by compare-and-set, obeyed by claims, and refused whole when they are wrong."""

import pickle
import random
import uuid
from collections import Counter
from datetime import timedelta
from functools import partial

import pytest
from django.db import transaction
from django.utils import timezone

from tenantfair import claim, policy, runs
from tenantfair.exceptions import (
    InactiveEngine,
    InvalidOption,
    InvalidTenant,
    InvalidVersion,
    NotInitialized,
    StaleVersion,
)
from tenantfair.models import Partition, Policy, Run
from tenantfair.policy.similar import is_known
from tenantfair.signals import cap_changed
from tenantfair.testing import drain
from tests.support.db.rows import sessions
from tests.support.db.threads import all_at_once, in_django_thread, until_someone_waits_for

pytestmark = pytest.mark.django_db

WRITES = [
    partial(policy.configure, "a", weight=2),
    partial(policy.pause, "a"),
    partial(policy.resume, "a"),
    partial(policy.pause_queue, "mail"),
    partial(policy.resume_queue, "mail"),
    policy.pause_domain,
    policy.resume_domain,
]


@pytest.fixture
def initialised():
    policy.synchronize()


def queue(tenant_id, count=1, **columns):
    columns.setdefault("wake_at", timezone.now() - timedelta(minutes=1))
    Run.objects.bulk_create(
        Run(tenant_id=tenant_id, task_path="tests.support.tasks.echo", **columns) for _ in range(count)
    )


def started(demand=20):
    return Counter(lease.tenant_id for lease in claim.claim_due(demand, allow_in_transaction=True).leases)


def stored():
    return list(Partition.objects.order_by("pk").values()), list(Policy.objects.values())


def groups():
    return dict(Partition.objects.filter(group_key__isnull=False).values_list("scope_key", "group_key"))


def test_configure_sets_what_it_is_given_and_none_resets(initialised):
    policy.put_override("a", 5)
    policy.configure("a", weight=3, rate="7 / min")
    assert policy.configure("a", burst=9, parent="org", expected_version=2) == policy.TenantOptions(
        scope_key="a", cap=5, version=3, weight=3, rate="7/m", burst=9, parent="org", paused=False
    )
    assert Partition.objects.get(pk="a").rate_micros == 8_571_429
    found = policy.inspect("a")
    assert (found.weight, found.rate, found.burst, found.parent) == (3, "7/m", 9, "org")
    assert policy.configure("a", weight=None, rate=None, burst=None, parent=None) == policy.TenantOptions(
        scope_key="a", cap=5, version=4, weight=1, rate=None, burst=None, parent=None, paused=False
    )


def test_integers_uuids_and_none_name_scopes(initialised):
    key = uuid.uuid4()
    assert policy.configure(7, parent=key).parent == str(key)
    assert policy.pause(None).scope_key == ""
    assert policy.configure(None, parent=key).parent == str(key)
    assert policy.configure(None, parent=None).parent is None
    assert groups() == {"7": str(key), str(key): str(key)}


@pytest.mark.parametrize(
    ("tenant", "options", "error"),
    [
        *(("new", {"weight": value}, InvalidOption) for value in (0, 257, True, 2.0, "2")),
        *(("new", {"burst": value}, InvalidOption) for value in (0, 100_001, True, "2")),
        *(("new", {"rate": value}, InvalidOption) for value in ("fast", "", 100, False)),
        ("new", {"parent": "new"}, InvalidOption),
        (7, {"parent": "7"}, InvalidOption),
        ("new", {"parent": "member"}, InvalidOption),
        ("org", {"parent": "new"}, InvalidOption),
        ("org", {"parent": "member"}, InvalidOption),
        *(("new", {"parent": value}, InvalidTenant) for value in ("", True, " org", runs.TENANTLESS)),
        ("new", {"parent": "other", "expected_version": 1}, StaleVersion),
        ("member", {"parent": "other", "expected_version": 0}, StaleVersion),
        ("new", {"expected_version": True}, InvalidVersion),
    ],
)
def test_a_refused_write_changes_nothing_and_leaves_no_partition(initialised, tenant, options, error):
    policy.configure("member", parent="org")
    before = stored()
    with pytest.raises(error):
        policy.configure(tenant, **{"weight": 2} | options)
    assert stored() == before


def test_the_error_names_its_option_and_survives_pickling():
    with pytest.raises(InvalidOption) as raised:
        policy.configure("a", weight=0)
    copy = pickle.loads(pickle.dumps(raised.value))
    assert (copy.option, str(copy)) == ("weight", "a weight is an integer in 1..256, not 0")


@pytest.mark.parametrize("write", WRITES)
def test_every_write_is_compare_and_set_and_is_no_change_of_a_cap(
    initialised, write, django_capture_on_commit_callbacks
):
    heard = []
    version = write().version
    cap_changed.connect(receiver := lambda **kwargs: heard.append(kwargs))
    with django_capture_on_commit_callbacks(execute=True):
        assert write(expected_version=version).version == version + 1
    cap_changed.disconnect(receiver)
    before = stored()
    with pytest.raises(StaleVersion):
        write(expected_version=version)
    assert (stored(), heard) == (before, [])


@pytest.mark.parametrize("write", WRITES)
def test_writes_need_a_default_cap_but_no_worker_and_survive_its_start(write):
    with pytest.raises(NotInitialized):
        write()
    policy.put_default(4)
    write()
    partitions, default = stored()[0], policy.get_default()
    after = policy.synchronize().policy
    assert (stored()[0], after.paused, after.paused_queues) == (
        partitions,
        default.paused,
        default.paused_queues,
    )


@pytest.mark.parametrize("write", WRITES)
def test_a_legacy_domain_refuses(settings, write):
    settings.TENANTFAIR = {"TENANT_MODE": "none"}
    with pytest.raises(InactiveEngine, match="no weights, rates, groups or pauses"):
        write()


def test_members_join_at_the_end_and_a_parent_without_members_is_ordinary(initialised):
    for member in "cab":
        policy.configure(member, parent="org")
    policy.configure("c", parent="org")
    turns = Partition.objects.order_by("member_turn").values_list("pk", "member_turn")
    assert list(turns) == [("org", 0), ("c", 1), ("a", 2), ("b", 3)]
    assert policy.configure("org", parent=None).parent is None
    assert policy.inspect("org").is_parent
    assert is_known("org")
    policy.configure("a", parent=None)
    policy.configure("b", parent="other")
    assert groups() == {"org": "org", "c": "org", "other": "other", "b": "other"}
    policy.configure("c", parent="other")
    policy.configure("org", parent="other")
    assert set(groups().values()) == {"other"}


def test_weights_and_groups_act_on_runs_that_are_queued_already(initialised):
    for tenant in ("heavy", "k1", "k2"):
        queue(tenant, 10)
    policy.configure("heavy", weight=3)
    policy.configure("k1", parent="org", weight=9)
    policy.configure("k2", parent="org")
    assert started(8) == {"heavy": 6, "k1": 1, "k2": 1}


@pytest.mark.parametrize(
    ("pause", "resume", "others"),
    [
        (partial(policy.pause, "a"), partial(policy.resume, "a"), {"b": 1}),
        (partial(policy.pause, "org"), partial(policy.resume, "org"), {"b": 1}),
        (partial(policy.pause_queue, "mail"), partial(policy.resume_queue, "mail"), {"b": 1}),
        (policy.pause_domain, policy.resume_domain, {}),
    ],
)
def test_a_pause_holds_work_back_until_it_is_resumed(initialised, pause, resume, others):
    policy.configure("a", parent="org")
    queue("a", queue_name="mail")
    queue("b")
    pause()
    assert started() == others
    found = policy.inspect("a")
    assert (found.held_by, found.held_until, found.parked) == ("paused", None, True)
    resume()
    found = policy.inspect("a")
    assert (found.held_by, found.parked) == (None, False)
    assert started()["a"] == 1


@pytest.mark.parametrize("name", ["", None, 7, ["mail"], "a\0", "\ud800"])
def test_what_cannot_name_a_queue_is_refused(initialised, name):
    for write in (policy.pause_queue, policy.resume_queue):
        with pytest.raises(InvalidOption):
            write(name)


def test_inspect_says_which_limit_holds_work_back_and_until_when(initialised):
    policy.configure("slow", rate="1/h", burst=2)
    policy.put_override("full", 1)
    queue("slow", 3)
    queue("full", 2)
    queue("later", wake_at=timezone.now() + timedelta(days=1))
    assert started() == {"slow": 2, "full": 1}
    queue("free")
    found = policy.inspect_many(["slow", "full", "later", "free", "unknown"], count_limit=5)
    assert {key: (one.held_by, one.held_until is not None, one.parked) for key, one in found.items()} == {
        "slow": ("rate_limited", True, True),
        "full": ("at_cap", False, True),
        "later": (None, False, True),
        "free": (None, False, False),
        "unknown": (None, False, False),
    }
    first = Run.objects.filter(tenant_id="slow", claimed_at__isnull=False)[0].claimed_at
    assert found["slow"].held_until == first + timedelta(hours=1)


def test_scopes_with_any_option_are_listed(initialised):
    for tenant, options in {"w": {"weight": 2}, "r": {"rate": "1/s"}, "b": {"burst": 2}, "no": {}}.items():
        policy.configure(tenant, **options)
    policy.pause("p")
    policy.configure("m", parent="org")
    assert policy.list_scopes(10) == ["w", "r", "b", "p", "m", "org"]


def test_the_settings_reach_the_policy_and_drain_obeys_them(settings):
    plain = settings.TENANTFAIR
    options = {"SHARE": "slots", "DEFAULT_RATE": "1/day", "DEFAULT_BURST": 2, "QUEUE_CAPS": {"mail": 3}}
    settings.TENANTFAIR = plain | options
    queue("a", 5)
    assert len(drain()) == 2
    found = policy.get_default()
    assert (found.share, found.rate, found.burst, found.queue_caps) == ("slots", "1/d", 2, {"mail": 3})
    assert (policy.inspect("a").rate, policy.inspect("a").burst) == ("1/d", 2)
    assert not policy.synchronize().changed
    settings.TENANTFAIR = plain
    assert len(drain()) == 3
    found = policy.get_default()
    assert (found.share, found.rate, found.burst, found.queue_caps) == ("starts", None, None, {})


@pytest.mark.django_db(transaction=True)
def test_concurrent_regrouping_never_deadlocks_and_keeps_groups_one_level_deep(initialised):
    def regroup(seed):
        chance = random.Random(seed)
        for _ in range(20):
            try:
                policy.configure(chance.choice("abcd"), parent=chance.choice([*"abcd", None]))
            except InvalidOption:
                continue

    assert all_at_once([partial(regroup, seed) for seed in range(4)]) == [None] * 4
    found = groups()
    assert {key for key, parent in found.items() if key == parent} == {
        parent for key, parent in found.items() if key != parent
    }


@pytest.mark.django_db(transaction=True)
def test_a_tenant_that_was_moved_meanwhile_leaves_the_group_it_is_in_now(initialised):
    policy.configure("a", parent="first")
    with sessions() as another, transaction.atomic():
        policy.configure("a", parent="second")
        leaving = in_django_thread(partial(policy.configure, "a", parent=None))
        until_someone_waits_for(transaction.get_connection().connection, another())
    assert leaving.result(timeout=30).version == 3
    assert groups() == {}


@pytest.mark.django_db(transaction=True)
def test_queues_paused_at_once_are_all_paused(initialised):
    all_at_once([partial(policy.pause_queue, name) for name in "abcd"])
    assert policy.get_default().paused_queues == tuple("abcd")
