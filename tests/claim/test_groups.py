"""The members of a group share their parent's turn and limits."""

from collections import Counter

import pytest
from psycopg import errors

from tenantfair import policy
from tests.support.claims import at


def keys(domain, number, runs):
    names = [f"key{index:02}" for index in range(number)]
    domain.group("parent", *names)
    for name in names:
        domain.queued(name, runs)
    return names


@pytest.mark.parametrize("demand", [1, 8, 50])
def test_forty_keys_under_one_parent_get_one_fifth_against_four_tenants(domain, demand):
    domain.policy(cap=1000)
    names = keys(domain, 40, 3)
    for name in "abcd":
        domain.queued(name, 50)
    starts = Counter(scope for _ in range(200 // demand) for scope in domain.claim(demand).scopes)
    assert starts == dict.fromkeys(names, 1) | dict.fromkeys("abcd", 40)


def test_the_default_cap_holds_for_each_member_and_not_for_the_group(domain):
    domain.policy(cap=2)
    names = keys(domain, 3, 5)
    assert domain.claim(50).scopes == names * 2


def test_a_slot_under_the_parents_cap_goes_to_the_next_member(domain):
    names = keys(domain, 4, 1)
    domain.override("parent", 2)
    first = domain.claim(50)
    assert (first.scopes, domain.awake()) == (names[:2], set())
    domain.finish(domain.ids(first.outcomes)[0])
    assert domain.claim(50).scopes == [names[2]]


def test_the_parents_rate_holds_for_the_members_together(domain):
    names = keys(domain, 4, 5)
    domain.options("parent", rate="1/s", rate_micros=10**6, burst=3)
    assert domain.claim(50).scopes == names[:3]
    assert domain.claim(50, now=at(2)).scopes == [names[3], names[0]]


def test_the_parents_pause_stops_queued_and_admitted_runs(domain):
    (name,) = keys(domain, 1, 1)
    domain.expired(name)
    domain.options("parent", paused=True)
    assert (domain.claim(5).denials, domain.awake()) == ({"paused": 1}, set())
    domain.options("parent", paused=False)
    assert domain.claim(5).scopes == [name, name]


@pytest.mark.parametrize("share", ["starts", "slots"])
@pytest.mark.parametrize(("locked", "demand"), [(1, 1), (12, 1), (3, 2)])
def test_members_with_locked_heads_do_not_stop_the_others(domain, locked, demand, share):
    domain.options(share=share)
    *names, last = keys(domain, locked + 1, 0)
    domain.locking_runs(*(domain.queued(name, 2)[0] for name in names))
    domain.queued(last)
    assert domain.claim(demand).scopes == [last]
    assert domain.claim(demand).call.disposition == "exhausted"


@pytest.mark.parametrize(
    ("other", "own"),
    [(["video"], ["mail"]), (None, ["mail"]), (["video"], None), (["mail", "video"], ["mail"])],
)
def test_each_set_of_queues_has_its_own_order_of_members(domain, other, own):
    domain.policy(cap=1000)
    domain.group("parent", "a", "b")
    domain.queued("a", 20, queue_name="video", priority=1)
    domain.queued("a", 20, queue_name="mail")
    domain.queued("b", 20, queue_name="mail")
    served = []
    for _ in range(6):
        domain.claim(queues=other)
        served += domain.claim(queues=own).scopes
    assert served == list("ababab")


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("queues", [None, ["default"], ["default", "mail"]])
def test_a_new_member_is_last_for_each_set_of_queues(domain, queues):
    for name in "abc":
        policy.configure(name, parent="parent")
        domain.queued(name, 5)
    assert domain.claim(5, queues=["default"]).scopes == list("abcab")
    policy.configure("a", parent="other")
    policy.configure("a", parent="parent")
    assert domain.claim(3, queues=queues).scopes == list("cba" if queues == ["default"] else "bca")


def test_queued_runs_follow_their_tenant_into_a_group_and_out_of_it(domain):
    domain.queued("a", 3)
    domain.group("parent", "a")
    domain.override("parent", 1)
    assert domain.claim(5).scopes == ["a"]
    domain.options("a", group_key=None)
    assert domain.claim(5).scopes == ["a", "a"]


def leave_during_a_write(domain):
    """Leave the only nudge for a due run of "a" at the position of its former parent."""
    domain.group("parent", "a")
    (run,) = domain.queued("a", wake=3600)
    writer = domain.holding("UPDATE tenantfair_run SET wake_at = %s WHERE id = %s", [at(-1), run])
    domain.options("a", group_key=None)
    assert domain.claim(2).scopes == []
    writer.commit()
    assert domain.awake() == {"parent"}


def test_a_write_that_commits_after_its_tenant_left_the_group_starts_in_the_next_call(domain):
    leave_during_a_write(domain)
    assert domain.claim(2).scopes == ["a"]


@pytest.mark.parametrize("reserve", [0, 1])
def test_a_nudge_at_a_borrowers_position_does_not_wait_for_a_loan(domain, reserve):
    domain.options(share="slots")
    domain.claimed("parent")
    leave_during_a_write(domain)
    domain.queued("parent")
    assert domain.claim(reserve=reserve).scopes == ["a"]


def test_the_database_refuses_a_parent_that_has_a_parent(domain):
    domain.group("parent", "a")
    domain.group("other")
    with pytest.raises(errors.ForeignKeyViolation):
        domain.options("b", group_key="a")
    with pytest.raises(errors.ForeignKeyViolation):
        domain.options("parent", group_key="other")


@pytest.mark.slow
def test_the_nudges_of_a_group_that_always_has_work_do_not_pile_up(domain):
    domain.group("parent", "a", "b")
    domain.queued("a", 100)
    domain.queued("b", 100)
    for _ in range(150):
        domain.finish(*domain.ids(domain.claim().outcomes))
    assert domain.db.execute("SELECT count(*) FROM tenantfair_nudge").fetchone()[0] <= 66


def test_a_member_that_leaves_frees_its_slot_for_the_group(domain):
    first, second = keys(domain, 2, 1)
    domain.override("parent", 1)
    assert (domain.claim(5).scopes, domain.awake()) == ([first], set())
    domain.options(first, group_key=None)
    assert domain.claim(5).scopes == [second]
