"""A worker doesn't start while a task relies on a `rate_limit`, and prints the settings that keep it."""

import pytest
from celery import Celery

from tenantfair.exceptions import ConfigurationError
from tenantfair.models import Run
from tenantfair.tenants import tenant
from tenantfair.worker import Worker

pytestmark = [
    pytest.mark.django_db(transaction=True),
    pytest.mark.filterwarnings(r"ignore:\s*The 'queue' task attribute"),
]

app = None


@pytest.fixture
def define(celery_project, monkeypatch):
    """Return a function that makes the project's app anew, and returns its task."""

    def define(options, **conf):
        monkeypatch.setitem(globals(), "app", made := Celery(broker="tenantfair://", set_as_current=False))
        made.conf.update(conf)
        return made.task(name="shop.sync", shared=False, **options)(sync)

    celery_project["APP"] = f"{__name__}.app"
    return define


def sync(): ...


def work(**options):
    return Worker(until_idle=True, **options).run()


def printed_settings():
    with pytest.raises(ConfigurationError, match=r"rate_limit of shop\.sync\.") as refusal:
        work()
    exec(str(refusal.value).partition("\n")[2], found := {"TENANTFAIR": {}})
    return found


@pytest.mark.parametrize("options", [{}, {"queue": "slow"}])
def test_the_printed_settings_keep_the_rate(define, settings, options):
    options = {"rate_limit": "6/h", **options}
    define(options)
    found = printed_settings()
    settings.TENANTFAIR = settings.TENANTFAIR | found["TENANTFAIR"]
    task = define(
        options, task_routes=found["CELERY_TASK_ROUTES"], task_annotations=found["CELERY_TASK_ANNOTATIONS"]
    )
    with tenant("acme"):
        for _ in range(3):
            task.delay()

    work()

    assert sorted(Run.objects.values_list("status", flat=True)) == ["completed", "running", "running"]


@pytest.mark.parametrize(
    ("given", "printed"), [("6/m", "6/m"), (10, "10/s"), (0.5, "30/m"), ("7/h", "7/h"), ("0.3/h", "7/d")]
)
def test_any_rate_of_celerys_is_printed_as_one_of_ours(define, given, printed):
    define({"rate_limit": given})

    assert printed_settings()["TENANTFAIR"] == {"QUEUE_LIMITS": {"shop.sync": {"rate": printed}}}


def test_the_apps_default_rate_counts(define):
    define({}, task_default_rate_limit="1/s")

    with pytest.raises(ConfigurationError, match=r"shop\.sync") as refusal:
        work()

    assert "celery.chord" not in str(refusal.value)


@pytest.mark.parametrize(
    ("options", "conf", "starts"),
    [
        ({}, {}, False),
        ({"rate_limit": 0}, {}, True),
        ({}, {"worker_disable_rate_limits": True}, True),
        ({"queue": "slow"}, {}, True),
        ({}, {"task_routes": {"shop.*": {"queue": "slow"}}}, True),
        ({}, {"task_routes": {"shop.*": {"queue": "mail"}}}, False),
        ({}, {"task_routes": [lambda name, args, *_, **__: "slow" if args else "mail"]}, False),
    ],
)
def test_only_a_worker_that_may_run_the_task_is_refused(define, options, conf, starts):
    define({"rate_limit": "1/s", **options}, **conf)

    try:
        has_started = work(queues=["celery", "mail"]) == 0
    except ConfigurationError:
        has_started = False

    assert has_started == starts
