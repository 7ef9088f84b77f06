"""Failures are a problem for as long as they last, and no longer."""

from collections import Counter
from datetime import timedelta

import pytest

from tenantfair import monitoring, policy, runs
from tenantfair.models import Partition, Run
from tenantfair.monitoring import Thresholds, activity, findings, retries
from tenantfair.monitoring.findings import failures
from tenantfair.testing import drain
from tests.support.factories import claim
from tests.support.monitoring.figures import add_runs, ago
from tests.support.monitoring.worker_rows import report_worker

ERRORS = [{"exception_class_path": "builtins.OSError", "traceback": "secret"}]
# The time of a lease that never expires.
LIVE = ago(-86_400)
EVERY_MINUTE = range(50)


@pytest.fixture(autouse=True)
def worker(db):
    report_worker()
    policy.put_override("acme", 10)


@pytest.fixture
def one_run_loops(monkeypatch):
    """Let a single run be a loop, for the tests of what counts as one."""
    monkeypatch.setattr(failures, "_ENDLESS", 4)


def found(figures=None, thresholds=None):
    return {
        each.kind: each
        for each in findings.find(figures or monitoring.read(), thresholds, findings.PROBLEM_KINDS)
    }


def levels():
    """Return the kinds of the problems, and the kind and tenant of each warning."""
    warnings = [(each.kind, each.scope_key) for each in monitoring.warnings()]
    return [each.kind for each in monitoring.problems()], warnings


def of_tenant(tenant):
    return found(figures=monitoring.read(among=Partition.objects.filter(pk=tenant)))


def fail(minutes_ago, tenant="acme", **columns):
    for minutes in minutes_ago:
        add_runs([tenant], 1, "failed", finished_at=ago(60 * minutes), errors=ERRORS, **columns)


@pytest.mark.parametrize(
    ("minutes_ago", "completed", "is_failing"),
    [
        pytest.param([*EVERY_MINUTE] * 2, 0, True, id="all fail, and have for long"),
        pytest.param([0] * 6, 100, True, id="six in a hundred"),
        pytest.param([0] * 5, 100, False, id="five in a hundred"),
        pytest.param([0] * 4, 0, False, id="too few"),
        pytest.param([7] * 20, 0, False, id="stopped"),
        pytest.param([9, 19, 29, 39, 49], 0, True, id="rare, and the next is not due yet"),
        pytest.param([30, 35, 40, 45, 50], 0, False, id="rare, and stopped"),
    ],
)
def test_a_share_of_failures_is_a_problem_while_runs_fail(minutes_ago, completed, is_failing):
    fail(minutes_ago)
    add_runs("acme", completed, "completed", finished_at=ago(0))

    assert ("runs_failing" in found()) == ("runs_failing" in of_tenant("acme")) == is_failing
    assert not found(thresholds=Thresholds(max_failure_percent=None, max_failure_rise=None))


def test_it_names_the_commonest_task_and_its_error_but_no_tenant():
    fail([1] * 5, task_path="shop.sync")
    fail([0], task_path="shop.mail")

    problem = found()["runs_failing"]

    assert problem.message == (
        "Failed lately: 6 of 6 finished runs, more than 5 %. Most often shop.sync, with builtins.OSError."
    )
    assert not of_tenant("globex")


def test_a_task_whose_runs_all_fail_is_found_among_many_that_complete():
    add_runs("acme", 200, "completed", finished_at=ago(120))
    activity.record(activity.Tally(completed=200))
    fail([1] * 5, task_path="shop.sync")
    assert found()["runs_failing"].task_path == "shop.sync"

    add_runs("acme", 1, "completed", finished_at=ago(0), task_path="shop.sync")
    assert not found()


def test_completed_runs_count_after_they_were_pruned():
    fail([0] * 5)
    activity.record(activity.Tally(completed=1000))

    assert not monitoring.problems()


def test_more_failures_than_are_examined_are_compared_with_their_own_time(monkeypatch):
    monkeypatch.setattr(failures, "EXAMINED", 5)
    fail([0] * 5 + [3] * 20)
    add_runs("acme", 100, "completed", finished_at=ago(120))

    assert found()["runs_failing"].is_lower_bound


def test_a_retry_that_completes_ends_the_problem_at_once():
    fail([0] * 6, tenant=None)
    activity.record(activity.Tally(failures=Counter({("tests.support.tasks.add", "builtins.OSError"): 6})))
    assert found().keys() == {"failures_rising", "runs_failing"}

    for run in Run.objects.all():
        runs.retry(run.run_id)
    drain()

    assert not found()


@pytest.mark.parametrize(
    ("state", "columns", "kind"),
    [
        ("scheduled", {"failures": 4}, "retry_loop"),
        ("claimed", {"failures": 4, "claimed_at": LIVE}, "retry_loop"),
        ("scheduled", {"failures": 700}, "retry_loop"),
        ("scheduled", {"claim_abandons": 1}, "task_not_runnable"),
        ("scheduled", {"claim_abandons": 1, "failures": 4}, "task_not_runnable"),
        ("poisoned", {"failures": 4}, "runs_poisoned"),
        ("scheduled", {"failures": 3}, None),
        ("scheduled", {"failures": 4, "past_failures": 1}, None),
        ("claimed", {"claim_abandons": 1, "claimed_at": LIVE}, None),
        ("waiting", {"failures": 4}, None),
        ("completed", {"failures": 4}, None),
    ],
)
@pytest.mark.usefixtures("one_run_loops")
def test_a_run_that_gets_nowhere_is_a_problem_until_it_ends(state, columns, kind):
    add_runs("acme", 1, state, errors=ERRORS, **columns)

    for problems in (found(), of_tenant("acme")):
        assert {name: each.error for name, each in problems.items()} == (
            {kind: "builtins.OSError"} if kind else {}
        )
    assert not of_tenant("globex")

    if kind:
        runs.cancel(Run.objects.get().run_id)
        assert not found()


@pytest.mark.usefixtures("one_run_loops")
def test_a_loop_is_found_behind_any_number_of_other_runs(monkeypatch):
    monkeypatch.setattr(retries, "REPEATING_PER_PAGE", 3)
    add_runs("aaa", 10, "scheduled", failures=1)
    add_runs("zzz", 1, "scheduled", failures=4, wake_at=ago(-timedelta(days=9).total_seconds()))

    assert found()["retry_loop"].scope_key == "zzz"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flood", "columns", "kind"),
    [
        ({"failures": 4}, {"claim_abandons": 1}, "task_not_runnable"),
        ({"claim_abandons": 1}, {"failures": 4}, "retry_loop"),
        ({"failures": 4, "past_failures": 4}, {"failures": 4}, "retry_loop"),
    ],
)
@pytest.mark.usefixtures("one_run_loops")
def test_one_tenants_repeating_runs_do_not_hide_anothers(flood, columns, kind):
    add_runs("aaa", 600, "scheduled", **flood)
    add_runs("zzz", 1, "scheduled", **columns)

    assert found()[kind].scope_key == "zzz"


def fails(lease):
    return runs.Retry(lease, ERRORS[0], timedelta(0))


def snoozes(lease):
    return runs.Snoozed(lease, delay=timedelta(0))


def attempt(outcome, times):
    for _ in range(times):
        runs.finish([outcome(claim().leases[0])])


@pytest.mark.parametrize(
    ("history", "is_loop"),
    [
        pytest.param([(snoozes, 40), (fails, 4)], True, id="snoozed often, and now fails"),
        pytest.param([(fails, 20), (snoozes, 1)], False, id="failed, and now snoozes"),
        pytest.param([(fails, 20), (runs.Yielded, 1)], False, id="failed often, and now yields"),
        pytest.param([(fails, 4), (runs.Yielded, 1), (fails, 3)], False, id="yielded, and fails again"),
        pytest.param([(fails, 4), (runs.Yielded, 1), (fails, 4)], True, id="yielded, and loops again"),
    ],
)
@pytest.mark.usefixtures("one_run_loops")
def test_a_loop_is_told_from_a_run_that_goes_on(history, is_loop):
    add_runs("acme", retry_limit=100)
    for outcome, times in history:
        attempt(outcome, times)
    assert ("retry_loop" in found()) == is_loop

    claim()
    assert ("retry_loop" in found()) == is_loop


@pytest.mark.usefixtures("one_run_loops")
def test_a_checkpoint_ends_a_loop_until_the_next_failure():
    add_runs("acme", retry_limit=100)
    attempt(fails, 4)
    [lease] = claim().leases
    assert found().keys() == {"retry_loop"}

    saved = lease._replace(checkpoint_seq=runs.checkpoint(lease, {"page": 2}))
    assert not found()

    runs.finish([fails(saved)])
    assert found().keys() == {"retry_loop"}


@pytest.mark.usefixtures("one_run_loops")
def test_a_loop_that_goes_on_after_an_operators_retry_is_found_again():
    add_runs("acme", retry_limit=100)
    attempt(fails, 6)
    attempt(snoozes, 1)
    assert runs.retry_many(tenant_id=runs.ALL_TENANTS, state="retrying").matched == 0
    attempt(fails, 4)

    runs.retry_many(tenant_id=runs.ALL_TENANTS, state="retrying")
    assert not found()

    attempt(fails, 4)
    assert found().keys() == {"retry_loop"}


@pytest.fixture
def keep(settings):
    def set_retention(**ages):
        settings.TENANTFAIR = {**settings.TENANTFAIR, "RETENTION": ages}

    return set_retention


def count(completed, failed, minutes_ago=0):
    tally = activity.Tally(completed=completed, failures=Counter({("shop.sync", "builtins.OSError"): failed}))
    activity.record(tally, age=timedelta(minutes=minutes_ago))


def test_failures_that_are_pruned_at_once_are_still_a_problem(keep):
    keep(failed="0s")
    count(10, 10, minutes_ago=20)
    assert not found()

    count(10, 10)

    assert found()["runs_failing"].message == (
        "Failed lately: 10 of 20 finished runs, more than 5 %. Most often shop.sync, with builtins.OSError."
    )
    assert not of_tenant("acme")


@pytest.mark.parametrize(("completed", "is_failing"), [(10_000, False), (1000, True)])
def test_many_failures_are_compared_with_completed_runs_that_were_pruned(keep, completed, is_failing):
    keep(completed="0s")
    add_runs("acme", failures.EXAMINED, "failed", finished_at=ago(0))
    count(completed, failures.EXAMINED, minutes_ago=1)

    assert ("runs_failing" in found()) == ("runs_failing" in of_tenant("acme")) == is_failing


def test_a_tenant_is_not_failing_because_its_completed_runs_were_pruned(keep):
    keep(completed="0s")
    fail([0] * 5)
    assert of_tenant("acme").keys() == {"runs_failing"}

    count(1000, 5)
    assert not of_tenant("acme")


def test_among_some_tenants_a_busy_one_does_not_hide_one_whose_runs_all_fail():
    fail([0] * 6)
    add_runs("acme", 200, "completed", finished_at=ago(0))
    policy.put_override("globex", 10)
    fail([0] * 5, tenant="globex")

    assert found(figures=monitoring.read(among=Partition.objects.all()))["runs_failing"].scope_key == "globex"


FAILING = (["failures_rising", "runs_failing"], [])


@pytest.mark.parametrize(
    ("failed", "expected"),
    [
        ({"acme": 30}, ([], [("runs_failing", "acme")])),
        ({"acme": 30, "globex": 4}, ([], [("runs_failing", "acme")])),
        ({"acme": 30, "globex": 5}, FAILING),
        (dict.fromkeys("abcdef", 1), FAILING),
        ({None: 5}, FAILING),
    ],
)
def test_failures_are_a_problem_only_if_they_are_one_without_the_worst_tenant(failed, expected):
    for tenant, number in failed.items():
        fail([0] * number, tenant)

    assert levels() == expected


@pytest.mark.parametrize(("completed", "is_problem"), [(0, True), (100, False)])
def test_the_other_tenants_are_judged_behind_one_tenants_flood_of_failures(
    monkeypatch, completed, is_problem
):
    monkeypatch.setattr(failures, "EXAMINED", 10)
    fail([1] * 5, "globex")
    add_runs("globex", completed, "completed", finished_at=ago(30))
    add_runs("acme", 120, "failed", finished_at=ago(0))

    assert levels() == ((["runs_failing"], []) if is_problem else ([], [("runs_failing", "acme")]))


@pytest.mark.parametrize(
    ("tenants", "in_a_row", "completed", "expected"),
    [
        ("abcd", 24, 0, ([], [])),
        ("a", 25, 0, ([], [("retry_loop", "a")])),
        ("aaaaaaaab", 4, 0, ([], [("retry_loop", "a")])),
        ("abcdef", 4, 0, (["retry_loop"], [])),
        ("abcdef", 4, 100, ([], [("retry_loop", None)])),
        ([None] * 5, 4, 0, (["retry_loop"], [])),
    ],
)
def test_a_loop_is_a_problem_only_if_it_is_widespread(tenants, in_a_row, completed, expected):
    add_runs(list(tenants), 1, "scheduled", failures=in_a_row)
    add_runs("acme", completed, "completed", finished_at=ago(0))

    assert levels() == expected


@pytest.mark.parametrize(("completed_ago", "problems"), [(30, []), (90, ["retry_loop"])])
def test_a_loop_is_an_outage_if_its_task_has_completed_nothing_since_it_began(completed_ago, problems):
    add_runs(list("abcdef"), 1, "scheduled", failures=4, started_at=ago(60))
    add_runs("acme", 1, "completed", finished_at=ago(completed_ago))

    assert levels()[0] == problems


@pytest.mark.parametrize(
    ("tenants", "began", "completed", "is_outage"),
    [
        pytest.param("abcd", (400, 10), 500, True, id="new runs keep failing"),
        pytest.param("abcd" * 60, (400, 10), 500, True, id="more than the sample"),
        pytest.param("abcd", (400, 10), 200, False, id="one has completed meanwhile"),
        pytest.param("abcd", (400, 390), 500, False, id="one short fault"),
        pytest.param("abcd", (4400, 4000), 5000, False, id="long ago"),
        pytest.param("aaaab", (400, 10), 500, False, id="mostly one tenant"),
    ],
)
def test_an_outage_shows_before_a_long_wait_for_the_first_retry_ends(tenants, began, completed, is_outage):
    add_runs("acme", 1, "completed", finished_at=ago(completed))
    for age in began:
        times = {"started_at": ago(age), "last_attempted_at": ago(age), "wake_at": ago(age - 7200)}
        add_runs(list(tenants), 1, "scheduled", failures=1, **times)

    assert levels() == (["retry_loop"] * is_outage, [])


@pytest.mark.parametrize("strict", [(), ("retry_loop",)])
def test_first_failures_of_all_new_runs_fail_a_probe(strict):
    for age in (400, 10):
        add_runs(list("abcd"), 1, "scheduled", failures=1, started_at=ago(age), last_attempted_at=ago(age))

    assert "retry_loop" in found(thresholds=Thresholds(strict=strict))


@pytest.mark.parametrize("state", ["claimed", "scheduled"], ids=["long", "polling"])
def test_first_failures_are_no_outage_while_other_runs_may_still_complete(state):
    for age in (400, 10):
        add_runs(list("abcd"), 1, "scheduled", failures=1, started_at=ago(age), last_attempted_at=ago(age))
    assert levels()[0] == ["retry_loop"]

    lease = {"claimed_at": LIVE} if state == "claimed" else {}
    add_runs("acme", 1, state, started_at=ago(200), last_attempted_at=ago(200), **lease)
    assert levels()[0] == []


def test_a_loop_is_no_outage_because_completed_runs_were_pruned(keep):
    keep(completed="0s")
    add_runs(list("abcdef"), 1, "scheduled", failures=4)
    assert levels()[0] == ["retry_loop"]

    count(100, 0)
    assert levels()[0] == []


@pytest.mark.parametrize(
    ("columns", "is_found"),
    [
        pytest.param({}, True, id="scheduled"),
        pytest.param({"wake_at": 0}, True, id="due again"),
        pytest.param({"started_at": 60}, False, id="young"),
        pytest.param({"last_attempted_at": 900}, False, id="a long sleep"),
    ],
)
def test_endless_snoozes_are_a_warning(columns, is_found):
    ages = {"started_at": 3600, "last_attempted_at": 1, "wake_at": -600} | columns
    add_runs("acme", 5, **{name: ago(age) for name, age in ages.items()})

    assert levels() == ([], [("runs_snoozing", "acme")] * is_found)


def busy_site():
    """Let more runs of another task have completed than any rule examines."""
    add_runs("zzz", 1, "completed")
    completed = {"tenant_id": "zzz", "task_path": "shop.other", "status": "completed", "finished_at": ago(0)}
    Run.objects.bulk_create(Run(**completed) for _ in range(10 * failures.EXAMINED + 1))


DAY = 24 * 60


@pytest.mark.parametrize(
    ("minutes_ago", "completed_ago", "is_broken"),
    [
        pytest.param([20] * 5, None, True, id="a burst"),
        pytest.param([20] * 5, 30, True, id="after its last completed run"),
        pytest.param([20] * 5, 10, False, id="one has completed since"),
        pytest.param([20, 20, 20, 20, 40], 30, False, id="too few in a row"),
        pytest.param([90] * 5, None, False, id="stopped"),
        pytest.param([days * DAY + 600 for days in range(5)], None, True, id="every night"),
        pytest.param([days * 30 * DAY + 3 * DAY for days in range(5)], None, False, id="long ago"),
    ],
)
def test_a_rare_task_is_judged_by_its_own_last_runs(monkeypatch, minutes_ago, completed_ago, is_broken):
    monkeypatch.setattr(failures, "EXAMINED", 20)
    busy_site()
    fail(minutes_ago, tenant=None, task_path="shop.invoice")
    if completed_ago:
        add_runs("acme", 1, "completed", task_path="shop.invoice", finished_at=ago(60 * completed_ago))

    assert [each.task_path for each in monitoring.problems()] == ["shop.invoice"] * is_broken


@pytest.mark.parametrize(
    "flooded",
    [["shop.export"], ["shop.invoice"], [f"shop.export{number}" for number in range(15)]],
    ids=["another task", "the same task", "many tasks"],
)
def test_one_tenants_flood_of_failures_does_not_hide_a_task_that_is_broken_for_all(monkeypatch, flooded):
    monkeypatch.setattr(failures, "EXAMINED", 20)
    busy_site()
    for tenant in "abcdef":
        fail([20], tenant, task_path="shop.invoice")
    for task_path in flooded:
        add_runs(["acme"], 100, "failed", task_path=task_path, finished_at=ago(0))

    assert [each.task_path for each in monitoring.problems(kinds=["runs_failing"])] == ["shop.invoice"]


@pytest.mark.parametrize("by_hand", [False, True])
def test_a_task_is_not_broken_because_its_completed_runs_were_pruned(keep, by_hand):
    if not by_hand:
        keep(completed="1h")
        add_runs("zzz", 1, "completed")
    add_runs("zzz", 1, "completed", task_path="shop.other", finished_at=ago(0))
    fail([10, 200, 400, 600, 800], tenant=None, task_path="shop.invoice")

    assert not monitoring.problems()


@pytest.mark.parametrize(("tenants", "named"), [("aaabc", "a"), ("aabbc", None)])
def test_a_warning_names_a_tenant_only_if_that_has_most_of_the_failures(tenants, named):
    for tenant in tenants:
        fail([0], tenant)

    assert levels() == ([], [("runs_failing", named)])


def test_no_task_is_named_if_many_fail():
    for task in "abcdef":
        fail([0], None, task_path=task)

    assert found()["runs_failing"].task_path == ""


@pytest.mark.parametrize(
    ("state", "column", "seconds", "unrunnable"),
    [
        pytest.param("completed", "finished_at", 900, 3, id="it completed before the deployment"),
        pytest.param("completed", "finished_at", 5, 0, id="a new worker completes it"),
        pytest.param("claimed", "last_attempted_at", 200, 0, id="a new worker runs it"),
        pytest.param("claimed", "last_attempted_at", 0, 3, id="a worker is about to give it back"),
    ],
)
def test_given_back_runs_are_unrunnable_only_while_no_worker_runs_their_task(
    state, column, seconds, unrunnable
):
    add_runs("acme", 3, "scheduled", claim_abandons=1, enqueued_at=ago(600))
    lease = {"claimed_at": ago(-600)} if state == "claimed" else {}
    add_runs("globex", 1, state, **lease, **{column: ago(seconds)})

    assert failures.count_unrunnable(monitoring.read()) == unrunnable
