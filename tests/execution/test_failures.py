"""A run that fails for good is one ERROR record of bounded size, whatever its exception does."""

from __future__ import annotations

import logging
import threading

import django
import pytest
from django.db import connection

from tenantfair import runs
from tenantfair.execution import execute
from tenantfair.testing import drain
from tests.execution.steps import lease_for
from tests.support.factories import claimed_lease, policy_in_force, run_in
from tests.support.worker_parts import until

RELEASE = threading.Event()
HUGE = "x" * 10_000_000


def hang(self):
    RELEASE.wait()


def spin(self):
    while True:
        pass


def leave(self, *_):
    raise SystemExit


def hostile(**members):
    return type("Hostile", (Exception,), members)("plain")


def changed(error, **attributes):
    for name, value in attributes.items():
        setattr(error, name, value)
    return error


def chain(length):
    error = None
    for number in range(length):
        error = changed(ValueError(number), __cause__=error)
    return error


def cycle():
    first = ValueError(HUGE)
    return changed(first, __cause__=changed(KeyError(), __cause__=first))


HANGING = {
    "str": lambda: hostile(__str__=hang),
    "repr": lambda: hostile(__repr__=hang),
    "notes": lambda: hostile(__notes__=property(hang)),
    "loop": lambda: hostile(__str__=spin),
    "cause": lambda: changed(ValueError(), __cause__=hostile(__str__=hang)),
    "context": lambda: changed(ValueError(), __context__=hostile(__str__=hang)),
    "member": lambda: ExceptionGroup("group", [KeyError(), hostile(__str__=hang)]),
}
OTHERS = {
    "raising str": lambda: hostile(__str__=leave),
    "raising repr": lambda: hostile(__repr__=leave),
    "raising notes": lambda: hostile(__notes__=property(leave)),
    "huge message": lambda: ValueError(HUGE),
    "huge note": lambda: changed(ValueError(), __notes__=[HUGE]),
    "many notes": lambda: changed(ValueError(), __notes__=["note"] * 1_000_000),
    "huge cause": lambda: changed(ValueError(), __cause__=KeyError(HUGE)),
    "huge source line": lambda: SyntaxError("bad", ("file", 1, 1, HUGE[:1_000_000])),
    "long chain": lambda: chain(5_000),
    "cycle": cycle,
    "wide group": lambda: ExceptionGroup("group", [ValueError(HUGE) for _ in range(1_000)]),
}


def errors(caplog):
    return [record for record in caplog.records if record.levelno >= logging.ERROR]


def raising(error):
    def raise_it():
        raise error

    return raise_it


@pytest.fixture
def released_at_the_end():
    RELEASE.clear()
    yield
    RELEASE.set()
    until(
        lambda: all(one.name != "tenantfair-describe" for one in threading.enumerate()), "no thread is left"
    )


@pytest.mark.usefixtures("released_at_the_end")
@pytest.mark.parametrize("retry_limit", [0, 1])
@pytest.mark.parametrize("name", [*HANGING, *OTHERS])
def test_what_is_logged_and_stored_of_an_exception_is_bounded(name, retry_limit, caplog, monkeypatch):
    if name in HANGING:
        monkeypatch.setattr("tenantfair.core.errors._DEADLINE_SECONDS", 0.1)
    error = (HANGING | OTHERS)[name]()

    outcome = execute(lease_for(raising(error), retry_limit=retry_limit))

    (record,) = [record for record in caplog.records if record.levelno >= logging.WARNING]
    assert record.event == ("attempt_failed" if retry_limit else "run_failed")
    assert len(caplog.text) < 300_000
    assert "in raise_it" in caplog.text
    assert type(error).__name__ in caplog.text
    assert outcome.error["exception_class_path"] == f"{type(error).__module__}.{type(error).__name__}"


def test_an_ordinary_exception_is_logged_as_itself(caplog):
    error = changed(ValueError("because"), __cause__=KeyError("key"), __notes__=["a note"])

    execute(lease_for(raising(error)))

    assert [record.exc_info[1] for record in errors(caplog)] == [error]


def test_a_long_message_keeps_its_beginning_and_its_end(caplog):
    outcome = execute(lease_for(raising(ValueError(f"first {HUGE} last"))))

    for text in (caplog.text, outcome.error["traceback"]):
        assert "ValueError: first x" in text
        assert "x last" in text


@pytest.mark.parametrize(
    "lease", [lambda: lease_for(object), lambda: lease_for(list, args={})], ids=["result", "arguments"]
)
def test_a_failure_without_an_error_of_the_task_is_one_record_too(lease, caplog):
    execute(lease())

    assert [(record.event, bool(record.exc_info)) for record in errors(caplog)] == [("run_failed", True)]


@pytest.mark.skipif(django.VERSION < (6,), reason="the backport's logger sends no mail")
@pytest.mark.filterwarnings("ignore::PendingDeprecationWarning", "ignore::DeprecationWarning")
def test_admins_still_get_one_mail(settings, mailoutbox):
    settings.ADMINS = ["admin@example.com"]

    execute(lease_for(raising(ValueError(HUGE))))

    assert [len(mail.body) < 300_000 for mail in mailoutbox] == [True]


@pytest.mark.django_db
def test_a_poisoned_run_is_one_record(caplog):
    policy_in_force()
    run_in("queued", claim_attempts=5)

    drain()

    assert [record.event for record in errors(caplog)] == ["run_poisoned"]


@pytest.mark.django_db
def test_an_outcome_that_the_database_refuses_is_one_record_without_the_result(caplog):
    lease = claimed_lease()
    with connection.cursor() as cursor:
        cursor.execute("SET CONSTRAINTS ALL IMMEDIATE")
        cursor.execute("ALTER TABLE tenantfair_run ADD CHECK (status <> 'completed')")

    runs.finish([runs.Completed(lease, "secret")])

    assert runs.get(lease.run_id).state == "failed"
    assert [record.event for record in errors(caplog)] == ["run_failed"]
    assert "secret" not in caplog.text
