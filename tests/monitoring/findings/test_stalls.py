"""Waits behind busy workers are judged by whether the runs move. A threshold is only a number."""

from contextlib import nullcontext
from io import StringIO

import pytest
from django.core.management import CommandError, call_command
from django.db import connection
from django.test.utils import CaptureQueriesContext

from tenantfair import doctor, monitoring, policy, runs
from tenantfair.models import Progress, Run
from tenantfair.monitoring import Thresholds, figures, findings
from tests.support.monitoring.figures import add_runs, ago
from tests.support.monitoring.worker_rows import report_worker

MINUTE = 60
TASK = "shop.report"


def stop(minutes, running="abcd", waiting="abcd"):
    """Let runs have held all four threads, and others have waited, for so long."""
    report_worker(busy=4)
    times = {"claimed_at": ago(-3600), "last_attempted_at": ago(minutes * MINUTE)}
    add_runs(list(running), 1, "claimed", task_path=TASK, **times)
    add_runs(list(waiting), wake_at=ago(minutes * MINUTE))


def colour(**thresholds):
    found = findings.find(monitoring.read(), Thresholds(**thresholds), ["stalled"])
    return "green" if not found else "amber" if found[0].is_warning else "red"


def report_progress(seconds_ago):
    run = Run.objects.exclude(claim_token=None).first()
    reported_at = None if seconds_ago is None else ago(seconds_ago)
    Progress.objects.create(claim_token=run.claim_token, run_id=run.run_id, done=1, reported_at=reported_at)


def finish(state, seconds_ago, took=1, **columns):
    times = {"finished_at": ago(seconds_ago), "last_attempted_at": ago(seconds_ago + took)}
    add_runs("z", 1, state, **times, **columns)


@pytest.mark.parametrize(("minutes", "expected"), [(0.5, "green"), (2, "amber"), (6, "red")])
@pytest.mark.parametrize(
    ("running", "waiting"),
    [("abcd", "ab"), ("aaaa", "b"), ([None] * 4, [None])],
    ids=["each holds a thread", "one has none", "no tenants"],
)
def test_a_stop_is_a_warning_after_one_minute_and_a_problem_after_five(running, waiting, minutes, expected):
    stop(minutes, running, waiting)

    assert colour() == expected


@pytest.mark.parametrize("running", ["aaaa", "aaab"])
def test_one_tenant_may_wait_for_its_own_runs(running):
    stop(40, running, waiting="a")

    assert colour() == "green"


@pytest.mark.parametrize(
    ("event", "expected"),
    [
        pytest.param(lambda: report_progress(5), "green", id="progress"),
        pytest.param(lambda: report_progress(2 * MINUTE), "amber", id="progress that has stopped"),
        pytest.param(lambda: report_progress(None), "red", id="progress of an older worker"),
        pytest.param(lambda: Run.objects.update(checkpoint_seq=1), "green", id="a checkpoint"),
        pytest.param(lambda: finish("failed", 5, took=3600), "green", id="an end"),
        pytest.param(lambda: finish("cancelled", 5, took=3600), "red", id="a cancel"),
        pytest.param(lambda: finish("completed", 86_400, 600, task_path=TASK), "green", id="as usual"),
        pytest.param(lambda: finish("completed", 86_400, 120, task_path=TASK), "red", id="unusually long"),
        pytest.param(lambda: finish("completed", 86_400, 600), "red", id="usual for another task"),
    ],
)
def test_what_counts_as_movement(event, expected):
    stop(6)
    event()

    assert colour() == expected


@pytest.mark.parametrize(("minutes", "expected"), [(2, "green"), (6, "amber"), (40, "red")])
def test_progress_excuses_the_wait_of_a_tenant_without_a_thread_only_for_a_while(minutes, expected):
    stop(minutes, running="aaaa", waiting="b")
    report_progress(1)

    assert colour() == expected


@pytest.mark.parametrize(
    ("waiting", "minutes", "expected"), [("ab", 2, "green"), ("ab", 6, "red"), ("a", 6, "green")]
)
def test_a_stop_of_several_tenants_at_their_caps_is_a_stall(waiting, minutes, expected):
    policy.put_default(1)
    stop(minutes, running="ab", waiting=waiting)

    assert colour() == expected


@pytest.mark.parametrize(
    ("flags", "waiting", "minutes", "fails"),
    [
        ([], "e", 2, False),
        (["--max-stall=60s"], "e", 2, False),
        (["--strict=stalled"], "e", 2, True),
        (["--only=stalled"], "e", 2, True),
        (["--max-stall=10m", "--max-standstill=10m"], "e", 6, False),
        (["--max-stall=off", "--max-standstill=off"], "e", 40, False),
        ([], "ab", 6, True),
        (["--only=stalled"], "ab", 6, True),
        (["--max-stall=60s"], "ab", 6, True),
        (["--max-stall=30s"], "ab", 6, True),
        (["--max-run-time=10m"], "ab", 6, True),
        (["--max-stall=10m"], "ab", 6, True),
        (["--max-stall=60s"], "ab", 40, True),
        (["--max-run-time=2h"], "ab", 40, True),
        (["--max-standstill=10m"], "ab", 6, False),
        (["--max-standstill=off"], "ab", 6, False),
        (["--max-stall=60s", "--max-standstill=5m"], "ab", 6, True),
        (["--max-stall=off", "--max-standstill=5m"], "ab", 6, True),
    ],
)
def test_a_limit_changes_only_its_own_rule(flags, waiting, minutes, fails):
    stop(minutes, waiting=waiting)

    with pytest.raises(CommandError, match=r"^unhealthy: stalled$") if fails else nullcontext():
        call_command("tenantfair_health", "--timeout=1m", *flags, stdout=StringIO())


@pytest.mark.parametrize(("minutes", "given", "expected"), [(2, False, 0), (2, True, 0), (6, False, 1)])
@pytest.mark.django_db(transaction=True)
def test_the_doctor_applies_the_rule_to_tenants_that_the_health_check_leaves_out(
    monkeypatch, minutes, given, expected
):
    monkeypatch.setattr(figures.Figures, "_candidates_of_domain", lambda self: (set(), False))
    stop(minutes, running="aaaa", waiting="b")
    limits = doctor.Limits(stalled_after=60) if given else None

    assert colour() == "green"
    assert sum(each.id == "stalled" for each in doctor.examine(limits=limits).findings) == expected


@pytest.mark.parametrize(("minutes", "expected"), [(6, 0), (11, 1)])
@pytest.mark.django_db(transaction=True)
def test_the_doctor_reports_no_standstill_that_is_shorter_than_its_limit(minutes, expected):
    stop(minutes, waiting="ab")

    report = doctor.examine(limits=doctor.Limits(stalled_after=10 * MINUTE))

    assert sum(each.id == "stalled" for each in report.findings) == expected


def test_a_tenant_with_many_queues_costs_no_more_statements():
    stop(6)
    counts = []
    for queues in (1, 30):
        for number in range(queues):
            add_runs("a", queue_name=f"queue-{number}", wake_at=ago(6 * MINUTE))
        with CaptureQueriesContext(connection) as statements:
            assert colour() == "red"
        counts.append(len(statements))

    assert counts[0] == counts[1]


def test_a_role_that_may_not_read_progress_still_finds_the_stall():
    stop(6)
    with connection.cursor() as cursor:
        cursor.execute("CREATE ROLE stall_reader")
        cursor.execute("GRANT ALL ON ALL TABLES IN SCHEMA public TO stall_reader")
        cursor.execute("REVOKE ALL ON tenantfair_progress FROM stall_reader")
        cursor.execute("SET LOCAL ROLE stall_reader")

    assert colour() == "red"


@pytest.mark.parametrize(("tasks", "named"), [("xxxy", "x"), ("xxyy", "")])
def test_a_task_is_named_only_if_it_holds_most_threads(tasks, named):
    stop(6)
    for run, task in zip(Run.objects.exclude(claim_token=None), tasks, strict=True):
        Run.objects.filter(pk=run.pk).update(task_path=task)

    [found] = monitoring.problems()

    assert (found.task_path, found.held_by, found.has_long_runs) == (named, None, True)


@pytest.mark.parametrize(("minutes", "advice"), [(0.5, "Add workers"), (2, "more workers would hang too")])
def test_an_explanation_recommends_workers_only_while_runs_start(minutes, advice):
    stop(minutes, waiting="e")

    assert advice in runs.explain_tenant("e").advice


class TestAQueueThatPausesItself:
    def refuse(self, until="30s", first_start=600, last_start=1, **columns):
        report_worker()
        end = policy.pause_queue("llm", until=until).queue_pause_ends["llm"]
        times = {"started_at": ago(first_start), "last_attempted_at": ago(last_start), "wake_at": end}
        add_runs("acme", 2, queue_name="llm", task_path=TASK, **times, **columns)

    @pytest.mark.parametrize(
        ("refusal", "expected"),
        [
            pytest.param({}, "red", id="endless"),
            pytest.param({"first_start": 120}, "green", id="just begun"),
            pytest.param({"until": "2h"}, "green", id="an operator's pause"),
            pytest.param({"last_start": 400}, "green", id="the end of an operator's pause"),
        ],
    )
    def test_it_is_a_stall_once_attempts_have_gone_on_for_five_minutes(self, refusal, expected):
        self.refuse(**refusal)

        assert colour() == expected

    def test_a_backlog_whose_runs_were_each_tried_once_is_judged_by_its_wait(self):
        self.refuse(first_start=1)
        add_runs("globex", queue_name="llm", wake_at=ago(600))

        assert (colour(), colour(max_stall="1m"), colour(max_stall="1h")) == ("red", "red", "red")

    @pytest.mark.parametrize(
        ("completed", "expected"),
        [({"task_path": TASK}, "green"), ({"queue_name": "llm"}, "green"), ({}, "red")],
        ids=["its task", "its queue", "another task in another queue"],
    )
    def test_a_completed_run_shows_healthy_throttling(self, completed, expected):
        self.refuse()
        finish("completed", 60, **completed)

        assert colour() == expected

    def test_it_is_not_judged_if_completed_runs_are_deleted_at_once(self, settings):
        settings.TENANTFAIR = settings.TENANTFAIR | {"RETENTION": {"completed": "0s"}}
        self.refuse()

        assert colour() == "green"

    def test_its_explanation_does_not_ask_to_resume_it(self):
        self.refuse()
        add_runs("globex", queue_name="llm")

        why = runs.explain_tenant("globex")

        assert why.resumes_at == policy.get_default().queue_pause_ends["llm"]
        assert "Resume" not in why.advice


def test_a_probe_that_fails_on_a_standstill_names_the_flag():
    stop(6, waiting="ab")
    with pytest.raises(CommandError):
        call_command("tenantfair_health", "--timeout=1m", "--max-run-time=20m", stdout=(said := StringIO()))
    assert "--max-standstill" in said.getvalue()
