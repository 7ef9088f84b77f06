"""`tenant`, `unique_key`, `serial_key` and `debounce` mean on a Celery task what they mean on any other."""

import inspect
import sys
from datetime import timedelta

import pytest
from celery import Celery, Task, chain, chord, group
from django.db import transaction
from django.utils import timezone

from tenantfair import runs
from tenantfair.compat import InvalidTask
from tenantfair.contrib.celery import checks, own_options
from tenantfair.exceptions import InvalidRun
from tenantfair.models import Run
from tenantfair.tenant_task import task_options
from tenantfair.tenants import tenant, tenant_from
from tenantfair.testing import drain
from tests.contrib.celery.keyed import app, billed, book, calls, keyed_project, plain, reindex, remind, save  # noqa: F401
from tests.support.db.rows import result as result_of
from tests.support.db.threads import in_django_thread

pytestmark = pytest.mark.django_db(transaction=True)


def drain_an_hour():
    drain(now=timezone.now() + timedelta(hours=1))


def fallback(name, args, kwargs):
    return "fallback"


def test_a_block_comes_before_the_tasks_function_and_that_before_the_projects(celery_project):
    celery_project["TENANT"] = f"{__name__}.fallback"
    with tenant("block"):
        sent = [billed.delay("own")]
    sent += [billed.delay("own"), billed.delay(account="named"), billed.delay(None)]

    assert [runs.get(each.id, tenant_id=runs.ALL_TENANTS).tenant_id for each in sent] == [
        "block",
        "own",
        "named",
        "fallback",
    ]


def test_a_later_step_finds_its_tenant_in_the_result_before_it():
    chain(plain.s("globex"), billed.s())()
    drain()

    assert calls == ["globex", "globex"]


def test_a_duplicate_is_dropped_and_gets_the_existing_runs_result():
    sent = [remind.delay(1, "first"), remind.delay(chat=1, text="x" * 5000), remind.delay(2, "other")]
    with tenant("globex"):
        sent.append(remind.delay(1, "theirs"))
    assert [each.state for each in sent] == ["PENDING"] * 4
    drain()

    assert [app.AsyncResult(each.id).get() for each in sent] == ["first", "first", "other", "theirs"]
    assert len(calls) == 3
    assert "xxx" not in str(Run.objects.get(run_id=sent[1].id).args)


def test_a_duplicate_whose_result_is_ignored_leaves_no_row():
    for _ in range(3):
        remind.apply_async([1], ignore_result=True)

    assert Run.objects.count() == 1


def test_a_duplicate_with_the_id_of_a_finished_call_does_not_get_that_calls_result():
    remind.apply_async([1, "yesterday"], task_id="daily")
    drain()
    remind.delay(1, "today")
    again = remind.apply_async([1, "dropped"], task_id="daily")
    assert again.state == "PENDING"
    drain()

    assert again.get() == "today"


def test_the_results_of_many_duplicates_are_read_together(django_assert_max_num_queries):
    members = group(remind.s(number % 2, str(number)) for number in range(30))()
    drain()

    with django_assert_max_num_queries(10):
        assert members.get() == ["0", "1"] * 15


def test_revoking_a_duplicate_spares_the_existing_run_and_revoking_that_shows_in_both():
    first, second = remind.delay(1), remind.delay(1)
    second.revoke()
    assert first.state == "PENDING"

    first.revoke()
    assert second.state == "REVOKED"


def test_a_groups_members_and_a_chains_last_step_may_be_duplicates():
    members, last = group(remind.s(1, "a"), remind.s(1, "b"))(), chain(plain.s(7), remind.s("last"))()
    drain()

    assert (members.get(), last.get()) == (["a", "a"], "last")


def test_a_duplicate_that_expires_later_does_not_expire_with_the_existing_run():
    remind.apply_async([1, "first"], countdown=120, expires=60)
    second = remind.apply_async([1, "second"], expires=7200)
    drain_an_hour()

    assert second.get() == "first"


def test_debounced_calls_share_one_later_start():
    sent = [reindex.delay("home") for _ in range(3)]
    drain()
    assert calls == []
    drain_an_hour()

    assert ([each.get() for each in sent], calls) == (["home"] * 3, ["home"])


def test_a_debounced_call_that_is_absorbed_at_its_commit_gets_that_runs_result():
    def send():
        with tenant_from("acme"):
            return reindex.delay("home")

    with transaction.atomic():
        late = reindex.delay("home")
        result_of(in_django_thread(send))
    assert runs.get(late.id).state == "cancelled"
    drain_an_hour()

    assert (late.get(), calls) == ("home", ["home"])


def test_a_task_that_sends_its_own_call_does_not_loop():
    save.delay(1)
    drain()

    assert calls == [(1, None)]


def test_a_task_that_sends_another_call_with_its_key_is_followed_by_it():
    save.delay(1, "other arguments")
    drain()

    assert calls == [(1, "other arguments"), (1, None)]


def test_calls_with_one_serial_key_keep_their_order_through_a_retry():
    for account, entry in [(1, "refused"), (1, "behind"), (2, "beside")]:
        book.delay(account, entry)
    drain()
    assert calls == ["refused", "beside"]
    drain_an_hour()

    assert calls == ["refused", "beside", "refused", "behind"]


def test_a_chords_members_may_have_a_serial_key():
    result = chord([book.s(1, "a"), book.s(1, "b")], plain.s())()
    drain_an_hour()

    assert result.get() == ["a", "b"]


def test_arguments_that_do_not_fit_a_function_store_nothing():
    with pytest.raises(InvalidRun, match="do not fit the task's unique_key function"):
        app.send_task("remind", [1, 2, 3])

    assert not Run.objects.exists()


@pytest.fixture
def other_app(celery_project, monkeypatch):
    other = Celery("other", broker="tenantfair://", set_as_current=False)
    monkeypatch.setattr(sys.modules[__name__], "other", other, raising=False)
    celery_project["APP"] = f"{__name__}.other"
    return other


def test_a_sender_imports_the_tasks_for_a_name_that_it_does_not_know(other_app, tmp_path, monkeypatch):
    (tmp_path / "late_tasks.py").write_text(
        f"from {__name__} import other\n"
        "@other.task(name='late', unique_key=lambda: 1, shared=False)\n"
        "def late(): ..."
    )
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "late_tasks", raising=False)
    other_app.conf.imports = ["late_tasks"]

    for _ in range(2):
        other_app.send_task("late")

    assert Run.objects.count() == 1


def nothing(): ...


# Options whose effect other tests show. `expires` is also Celery's own.
ACTING = {*own_options.NAMES, "expires", "send_at_once"}
VALUES = {"retry_backoff": 5}


@pytest.mark.parametrize("name", inspect.signature(task_options).parameters)
def test_each_option_of_ours_acts_or_is_reported(other_app, name):
    given = (
        {"unique_key": nothing, "debounce": 1} if name == "debounce" else {name: VALUES.get(name, nothing)}
    )
    job = other_app.task(name="job", shared=False, **given)(nothing)

    said = [message.msg for message in checks.check_app() if "job" in message.msg]

    assert said == ([] if name in ACTING else [f"The option {name}, as in job, has no effect on tenantfair"])
    if name in own_options.NAMES:
        assert getattr(own_options.task_with_options("job", other_app.tasks[job.name]).options, name)


@pytest.mark.parametrize(
    ("given", "words"),
    [({"unique_key": "text"}, "is a synchronous function"), ({"debounce": 5}, "debounce needs unique_key")],
)
def test_an_invalid_option_fails_the_check_and_the_call(other_app, given, words):
    job = other_app.task(name="job", shared=False, **given)(nothing)

    (error,) = (message for message in checks.check_app() if message.is_serious())
    assert (error.id, words in error.msg) == ("tenantfair.E204", True)
    with pytest.raises(InvalidTask, match=words):
        job.delay()


def test_a_name_that_the_base_class_has_stays_the_projects(other_app):
    class Own(Task):
        unique_key = timeout = None

    job = other_app.task(name="job", shared=False, base=Own, unique_key="mine", timeout=5)(nothing)
    for _ in range(2):
        job.delay()

    assert Run.objects.count() == 2
    assert [message.msg for message in checks.check_app() if "job" in message.msg] == []
