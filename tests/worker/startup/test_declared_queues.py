"""`--exclude-queue` serves the declared queues except those named."""

import pytest
from django.core.management import CommandError, call_command
from kombu import Queue

from tenantfair import frameworks, runs
from tenantfair.models import Run
from tenantfair.worker.startup.declared_queues import all_but
from tests.contrib.celery.conftest import conf  # noqa: F401 - a fixture
from tests.support.tasks import echo

OURS = {"BACKEND": "tenantfair.backend.TenantFairBackend"}
FOREIGN = {"BACKEND": "tests.worker.startup.test_declared_queues.Foreign", "QUEUES": []}


class Foreign:
    def __init__(self, alias, params):
        self.queues = params["QUEUES"]


@pytest.fixture(autouse=True)
def declared(settings):
    settings.TASKS = {
        "default": OURS | {"QUEUES": ["default", "mail", "slow"]},
        "second": OURS | {"QUEUES": ["exports"]},
        "foreign": FOREIGN,
    }


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_a_worker_serves_all_but_the_named_queues():
    for name in ("default", "mail", "slow"):
        runs.enqueue(echo, tenant_id="a", queue_name=name)
    left = Run.objects.filter(finished_at=None).order_by("pk").values_list("queue_name", flat=True)

    call_command("tenantfair_worker", "--batch", "--exclude-queue=slow", "--exclude-queue=mail", verbosity=0)
    assert list(left.all()) == ["mail", "slow"]

    call_command("tenantfair_worker", batch=True, exclude_queue="slow", verbosity=0)
    assert list(left.all()) == ["slow"]


def test_the_queues_of_each_of_our_backends_count():
    assert all_but(["slow"]) == ["default", "exports", "mail"]


@pytest.mark.parametrize(("listed", "more"), [(None, []), ([Queue("video")], ["video"])])
def test_celerys_queues_count_and_its_default_one_always(settings, conf, listed, more):  # noqa: F811
    settings.TASKS = {"default": FOREIGN}
    settings.TENANTFAIR = settings.TENANTFAIR | {"CELERY": {"APP": "tests.contrib.celery.project.app"}}
    frameworks.enabled()["celery"].ready()
    conf.task_queues = listed

    assert all_but(["mail"]) == ["celery", *more]


@pytest.mark.parametrize(
    ("backend", "flags", "code", "remedy"),
    [
        (OURS, "--exclude-queue=default --queue=mail", 2, "Leave one of them out"),
        (OURS, "--exclude-queue=slow", 78, "'slow', but the declared queues are: default. Correct the name"),
        (OURS, "--exclude-queue=default", 78, "Exclude fewer"),
        (OURS | {"QUEUES": []}, "--exclude-queue=slow", 78, r"list them in TASKS\['default'\]"),
        (FOREIGN, "--exclude-queue=slow", 78, "list them in the QUEUES"),
    ],
)
def test_a_list_that_cannot_be_computed_is_refused(settings, backend, flags, code, remedy):
    settings.TASKS = {"default": backend}

    with pytest.raises(CommandError, match=remedy) as refusal:
        call_command("tenantfair_worker", "--batch", *flags.split(), verbosity=0)

    assert refusal.value.returncode == code
