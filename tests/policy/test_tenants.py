"""A tenant's cap and options: set by compare-and-set, obeyed by claims, and refused whole when wrong."""

from __future__ import annotations

import pickle
import random
import uuid
from functools import partial
from typing import Any

import pytest
from django.db import transaction

from tenantfair import policy, runs
from tenantfair.exceptions import (
    InactiveEngine,
    InvalidCap,
    InvalidOption,
    InvalidTenant,
    InvalidVersion,
    StaleVersion,
)
from tenantfair.models import Partition, Policy, Schedule
from tenantfair.policy.similar import is_known
from tenantfair.signals import cap_changed
from tenantfair.testing import drain
from tests.policy.support import MAX, make_run, queue, started, stored, unchanged
from tests.support.db.domains import scratch_domain
from tests.support.db.rows import result, script, sessions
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


def groups():
    return dict(Partition.objects.filter(group_key__isnull=False).values_list("scope_key", "group_key"))


@pytest.mark.parametrize(("tenant_id", "scope_key"), [("acme", "acme"), (None, "")])
def test_an_override_of_a_new_scope_creates_it_at_version_1_with_a_ring_row(
    initialised: None, tenant_id: str | None, scope_key: str
) -> None:
    found = policy.put_override(tenant_id, 3, expected_version=0)

    assert found == policy.Override(scope_key=scope_key, cap=3, version=1)
    assert Partition.objects.get().scope_key == scope_key
    assert Schedule.objects.get().unfinished_count == 0


def test_an_override_of_a_scope_that_enqueued_first_expects_version_0(initialised: None) -> None:
    Partition.objects.create(scope_key="acme")

    assert policy.put_override("acme", 3, expected_version=0).version == 1
    assert policy.put_override("acme", 3, expected_version=1).version == 2
    assert policy.put_override("acme", 3).version == 3
    assert Schedule.objects.count() == 1


@pytest.mark.parametrize("version", [0, 5])
def test_a_stale_override_changes_nothing(initialised: None, version: int) -> None:
    policy.put_override("acme", 3)

    with unchanged(), pytest.raises(StaleVersion) as caught:
        policy.put_override("acme", 4, expected_version=version)

    assert caught.value.actual == 1


@pytest.mark.parametrize("version", [0, 5])
def test_a_stale_reset_changes_nothing(initialised: None, version: int) -> None:
    policy.put_override("acme", 3)

    with unchanged(), pytest.raises(StaleVersion) as caught:
        policy.reset_override("acme", expected_version=version)

    assert caught.value.actual == 1


def test_a_stale_write_to_a_missing_scope_leaves_no_partition(initialised: None) -> None:
    with unchanged(), pytest.raises(StaleVersion) as put:
        policy.put_override("acme", 3, expected_version=1)
    with unchanged(), pytest.raises(StaleVersion) as reset:
        policy.reset_override("acme")

    assert put.value.actual is None
    assert reset.value.actual is None


def test_a_reset_inherits_again_and_keeps_the_partition(initialised: None) -> None:
    policy.put_override("acme", 3)
    position = Schedule.objects.get().ring_position

    found = policy.reset_override("acme", expected_version=1)

    assert found == policy.Override(scope_key="acme", cap=None, version=2)
    assert policy.reset_override("acme").version == 3
    assert Schedule.objects.get().ring_position == position
    assert policy.inspect("acme").source == "default"


@pytest.mark.parametrize("cap", [0, -1, MAX + 1, True, False, 1.0, "3", None])
def test_a_cap_is_an_integer_in_range_and_no_boolean(initialised: None, cap: Any) -> None:
    with unchanged(), pytest.raises(InvalidCap):
        policy.put_default(cap)
    with unchanged(), pytest.raises(InvalidCap):
        policy.put_override("acme", cap)


@pytest.mark.parametrize("cap", [1, MAX])
def test_the_ends_of_the_range_are_caps(initialised: None, cap: int) -> None:
    assert policy.put_default(cap).cap == cap
    assert policy.put_override("acme", cap).cap == cap


@pytest.mark.parametrize("version", [-1, 2**63, True, "1", 1.0])
def test_an_expected_version_is_an_integer_in_range(initialised: None, version: Any) -> None:
    for write in (
        lambda: policy.put_default(3, expected_version=version),
        lambda: policy.put_override("acme", 3, expected_version=version),
        lambda: policy.reset_override("acme", expected_version=version),
        lambda: policy.put_scan_budget(64, expected_version=version),
    ):
        with unchanged(), pytest.raises(InvalidVersion):
            write()


@pytest.mark.parametrize("tenant_id", ["", " acme", "a\nb", "x" * 256, 7.5])
def test_a_scope_is_a_valid_tenant_id_or_none(initialised: None, tenant_id: Any) -> None:
    for ask in (
        lambda: policy.put_override(tenant_id, 3),
        lambda: policy.reset_override(tenant_id),
        lambda: policy.inspect(tenant_id),
    ):
        with unchanged(), pytest.raises(InvalidTenant):
            ask()


def test_an_unknown_option_is_refused(initialised: None) -> None:
    with unchanged(), pytest.raises(TypeError):
        policy.put_default(3, version=1)  # type: ignore[call-arg]


@pytest.mark.django_db(transaction=True)
def test_a_change_is_seen_by_every_other_connection_at_once(initialised: None) -> None:
    policy.put_default(3)
    policy.put_override("acme", 4)

    seen = result(in_django_thread(lambda: (policy.get_default().cap, policy.inspect("acme").cap)))

    assert seen == (3, 4)


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_two_schemas_have_nothing_in_common(initialised: None) -> None:
    with scratch_domain("tf_policy") as alias:
        policy.put_default(3, using=alias)
        policy.put_override("acme", 4, using=alias)
        make_run("acme", using=alias)

        assert policy.get_default().cap == 100
        assert policy.inspect("acme").unfinished == 0
        assert policy.inspect_many(["acme"], using=alias)["acme"].unfinished == 1


@pytest.mark.django_db(transaction=True)
def test_an_override_waits_for_the_claim_that_holds_the_partition(initialised: None) -> None:
    policy.put_override("acme", 3)
    with sessions() as session:
        claim, observer = session(), session()
        script(claim, "BEGIN", "SELECT FROM tenantfair_partition FOR NO KEY UPDATE")
        write = in_django_thread(lambda: policy.put_override("acme", 1))
        until_someone_waits_for(claim, observer)
        script(claim, "UPDATE tenantfair_partition SET admission_epoch = 5", "COMMIT")
        assert result(write).version == 2

    assert (Partition.objects.get().max_active, Partition.objects.get().admission_epoch) == (1, 5)


@pytest.mark.django_db(transaction=True)
def test_of_concurrent_writes_that_expect_one_version_exactly_one_succeeds(initialised: None) -> None:
    outcomes = all_at_once(
        [lambda cap=cap: policy.put_override("acme", cap, expected_version=0) for cap in range(1, 5)]
    )

    (won,) = (outcome for outcome in outcomes if isinstance(outcome, policy.Override))
    assert sum(isinstance(outcome, StaleVersion) for outcome in outcomes) == 3
    assert won.version == 1
    assert Partition.objects.get().max_active == won.cap


@pytest.mark.django_db(transaction=True)
def test_cap_changed_tells_of_each_committed_change_once(initialised: None) -> None:
    told: list[dict[str, Any]] = []

    def receive(**kwargs: Any) -> None:
        told.append({key: kwargs[key] for key in ("sender", "using", "scope_key", "cap", "version")})

    cap_changed.connect(receive)
    try:
        policy.put_default(3)
        policy.put_override("acme", 4)
        policy.reset_override("acme")
        with transaction.atomic():
            policy.put_default(5)
            transaction.set_rollback(True)
        with pytest.raises(StaleVersion):
            policy.put_default(6, expected_version=0)
    finally:
        cap_changed.disconnect(receive)

    assert told == [
        {"sender": Policy, "using": "default", "scope_key": None, "cap": 3, "version": 2},
        {"sender": Partition, "using": "default", "scope_key": "acme", "cap": 4, "version": 1},
        {"sender": Partition, "using": "default", "scope_key": "acme", "cap": None, "version": 2},
    ]


@pytest.mark.django_db(transaction=True)
def test_a_failing_receiver_of_cap_changed_undoes_nothing(
    initialised: None, caplog: pytest.LogCaptureFixture
) -> None:
    def receive(**_: Any) -> None:
        raise RuntimeError("no")

    cap_changed.connect(receive)
    try:
        policy.put_default(3)
    finally:
        cap_changed.disconnect(receive)

    assert policy.get_default().cap == 3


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
def test_writes_need_no_worker_and_survive_its_start(write):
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


def test_the_settings_reach_the_policy_and_drain_obeys_them(settings):
    plain = settings.TENANTFAIR
    options = {"SHARE": "starts", "DEFAULT_RATE": "1/day", "DEFAULT_BURST": 2, "QUEUE_CAPS": {"mail": 3}}
    settings.TENANTFAIR = plain | options
    queue("a", 5)
    assert len(drain()) == 2
    found = policy.get_default()
    assert (found.share, found.rate, found.burst, found.queue_caps) == ("starts", "1/d", 2, {"mail": 3})
    assert (policy.inspect("a").rate, policy.inspect("a").burst) == ("1/d", 2)
    assert not policy.synchronize().changed
    settings.TENANTFAIR = plain
    assert len(drain()) == 3
    found = policy.get_default()
    assert (found.share, found.rate, found.burst, found.queue_caps) == ("slots", None, None, {})


@pytest.mark.slow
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
