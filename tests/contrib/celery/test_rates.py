"""A task's `rate_limit` needs a queue that is no faster. `check` prints the settings for one."""

import pytest
from celery import Celery
from django.core.management import call_command
from django.core.management.base import SystemCheckError
from kombu import Queue

from tenantfair import runs
from tenantfair.contrib.celery.checks import check_app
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

    def define(options, source="django.conf:settings", namespace="CELERY", **conf):
        monkeypatch.setitem(globals(), "app", made := Celery(broker="tenantfair://", set_as_current=False))
        made.config_from_object(source, namespace=namespace)
        made.conf.update(conf)
        return made.task(name="shop.sync", shared=False, **options)(sync)

    celery_project["APP"] = f"{__name__}.app"
    return define


def sync(): ...


def work(**options):
    return Worker(until_idle=True, **options).run()


def errors():
    return [message for message in check_app() if message.id == "tenantfair.E203"]


def printed_settings(**existing):
    """Return the settings after the lines that `check` prints have run at their end."""
    with pytest.raises(ConfigurationError, match=r"rate_limit of .*shop\.sync.*\. `manage.py check`"):
        work()
    (error,) = errors()
    exec(error.msg.partition("\n")[2], found := {"TENANTFAIR": {}, "app": app, **existing})
    return found


def route_mail(name, *args, **options):
    return "mail" if name == "post.mail" else None


@pytest.mark.parametrize("options", [{}, {"queue": "slow"}])
@pytest.mark.parametrize(
    "routes",
    [
        {"post.mail": "mail", "shop.s*": {"queue": "bulk", "priority": 3}},
        [route_mail],
        route_mail,
        ([("post.mail", "mail")],),
    ],
)
@pytest.mark.parametrize("name", ["*", "shop.sync"])
def test_the_printed_settings_keep_the_projects_other_entries(define, settings, options, routes, name):
    settings.CELERY_TASK_ROUTES = routes = routes.copy() if isinstance(routes, dict) else routes
    settings.CELERY_TASK_ANNOTATIONS = annotations = {name: {"rate_limit": "6/h", "acks_late": True}}
    settings.TENANTFAIR = ours = settings.TENANTFAIR | {"QUEUE_LIMITS": {"mail": {"cap": 2}}}
    define(options)

    found = printed_settings(CELERY_TASK_ROUTES=routes, CELERY_TASK_ANNOTATIONS=annotations, TENANTFAIR=ours)

    settings.CELERY_TASK_ROUTES = found["CELERY_TASK_ROUTES"]
    settings.CELERY_TASK_ANNOTATIONS = found["CELERY_TASK_ANNOTATIONS"]
    task = define(options)
    assert (errors(), task.acks_late, ours["QUEUE_LIMITS"]["mail"]) == ([], True, {"cap": 2})
    assert app.amqp.router.route({}, "post.mail")["queue"].name == "mail"
    assert runs.get(task.delay().id).queue_name == "shop.sync"
    assert Run.objects.get().priority == (3 if isinstance(routes, dict) else 0)


def test_routes_that_are_set_on_the_app_are_extended_there(define):
    define({"rate_limit": "6/h"}, task_routes={"post.mail": "mail"})

    assert "CELERY_TASK_ROUTES" not in printed_settings()
    assert app.conf.task_routes == {"post.mail": "mail", "shop.sync": {"queue": "shop.sync"}}


@pytest.mark.parametrize(
    ("wanted", "limit", "is_kept"),
    [
        ("7/m", {"rate": "7/m"}, True),
        ("7/m", {"rate": "1/m"}, True),
        ("0.01/h", {"rate": "1/d"}, True),
        ("7/m", {"rate": "8/m"}, False),
        ("7/m", {"cap": 1}, False),
        ("7/m", {"rate": "7/m", "burst": 1}, True),
        ("7/m", {"rate": "7/m", "burst": 2}, False),
    ],
)
def test_a_queue_that_is_no_faster_is_accepted(define, settings, wanted, limit, is_kept):
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_LIMITS": {"mail": limit}}
    define({"rate_limit": wanted}, task_routes={"shop.*": "mail"})

    assert (not errors()) == is_kept
    assert not is_kept or work() == 0


def test_the_printed_limit_has_no_burst(define, settings):
    limits = {"QUEUE_LIMITS": {"shop.sync": {"cap": 2, "rate": "6/m", "burst": 50}}}
    settings.TENANTFAIR = settings.TENANTFAIR | limits
    define({"rate_limit": "6/m"}, task_routes={"shop.sync": "shop.sync"})

    found = printed_settings(TENANTFAIR=limits)

    assert found["TENANTFAIR"]["QUEUE_LIMITS"] == {"shop.sync": {"cap": 2, "rate": "6/m"}}


@pytest.mark.parametrize(
    ("source", "namespace"),
    [("django.conf:settings", None), ("django.conf:settings", "JOBS"), ({}, "CELERY")],
)
def test_an_app_that_reads_no_celery_settings_of_djangos_gets_its_own_lines(define, source, namespace):
    define({"rate_limit": "6/h"}, source, namespace)

    assert "CELERY_TASK_ROUTES" not in printed_settings()
    assert app.conf.task_routes == {"shop.sync": {"queue": "shop.sync"}}


@pytest.mark.parametrize("queues", [None, [Queue("celery")], (Queue("celery"),), {"celery": {}}])
def test_the_printed_settings_declare_the_queue_where_celery_creates_none(define, settings, queues):
    settings.CELERY_TASK_CREATE_MISSING_QUEUES, settings.CELERY_TASK_QUEUES = False, queues
    define({"rate_limit": "6/h"})

    found = printed_settings(CELERY_TASK_QUEUES=queues)

    settings.TENANTFAIR = settings.TENANTFAIR | found["TENANTFAIR"]
    settings.CELERY_TASK_QUEUES = found["CELERY_TASK_QUEUES"]
    settings.CELERY_TASK_ROUTES = found["CELERY_TASK_ROUTES"]
    define({"rate_limit": "6/h"}).delay()
    app.send_task("post.mail")
    assert errors() == []
    assert list(Run.objects.order_by("pk").values_list("queue_name", flat=True)) == ["shop.sync", "celery"]


def test_the_error_stops_migrate(define):
    define({"rate_limit": "1/s"})

    with pytest.raises(SystemCheckError, match="E203"):
        call_command("migrate", skip_checks=False, verbosity=0)


@pytest.mark.parametrize("options", [{}, {"queue": "slow"}])
def test_the_printed_settings_keep_the_rate(define, settings, options):
    options = {"rate_limit": "6/h", **options}
    define(options)
    found = printed_settings()
    settings.TENANTFAIR = settings.TENANTFAIR | found["TENANTFAIR"]
    task = define(
        options,
        task_routes=found.get("CELERY_TASK_ROUTES"),
        task_annotations=found.get("CELERY_TASK_ANNOTATIONS"),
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
