"""What the guides show as the output of a command is what that command prints."""

import re

import pytest

from tenantfair import policy, runs
from tenantfair.models import Policy
from tests.docs.test_runbook import manage
from tests.support.docs_pages import DOCS, blocks, section
from tests.support.factories import claim, worker_status
from tests.support.tasks import add

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

# Ids, times and waits differ in each call, and the columns' widths with them.
_VARYING = re.compile(r"[\da-f-]{36}|\d{4}-\d\d-\d\dT\S+|[\d.]+ m?s\b")


def lines(text, without):
    found = (" ".join(_VARYING.sub("...", line).split()) for line in text.splitlines())
    return [line for line in found if line and not line.startswith(without)]


def assert_as_shown(page, heading, without=()):
    """Run the section's commands up to its first output, and compare what the last one prints."""
    text, said = section(DOCS / page, heading), ""
    for block in (block for block in blocks(DOCS / page) if block.text in text):
        if block.language == "text":
            shown, printed = lines(block.text, without), lines(said, without)
            if shown[-1] == "...":
                shown, printed = shown[:-1], printed[: len(shown) - 1]
            assert printed == shown
            return
        for command in block.commands:
            _, said = manage(*command.split()[2:])
    pytest.fail(f"{heading!r} shows no output")


@pytest.fixture(autouse=True)
def _five_due_runs(settings):
    settings.TENANTFAIR = {"DEFAULT_MAX_ACTIVE_RUNS": 10}
    policy.synchronize()
    runs.enqueue_many(runs.NewRun(task=add, args=[1], tenant_id="acme") for _ in range(5))


def test_the_health_check_without_a_worker():
    assert_as_shown("on-call/monitoring.md", "Check the health")


def test_the_explanation_without_a_worker():
    assert_as_shown("develop.md", "Find out why a task doesn't start")


def test_the_explanation_at_a_cap():
    policy.put_override("acme", 2)
    worker_status(worker_id="first", threads=17)
    worker_status(worker_id="second", threads=3)
    claim(2)
    assert_as_shown("on-call/runbook.md", "Why a run waits", without="reserve workers")


def test_the_list_of_caps():
    Policy.objects.update(queue_caps={"exports": 1})
    assert_as_shown("sharing/caps.md", "Change one tenant's cap")
