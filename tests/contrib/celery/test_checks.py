"""What a Celery project uses and tenantfair does not have is reported, never ignored."""

import pytest
from celery import Celery, signals
from celery.worker.control import Panel
from django.core.checks import WARNING, run_checks
from kombu.common import Broadcast

from tenantfair.contrib.celery import checks
from tenantfair.tenants import tenant
from tenantfair.worker import Worker
from tests.contrib.celery.project import note


@pytest.fixture(autouse=True)
def _threads_and_turns_for_the_second_queue(settings):
    settings.TENANTFAIR = settings.TENANTFAIR | {"POOL": "threads", "QUEUE_TURNS": ["mail"]}


def ids(databases=()):
    return [
        message.id.removeprefix("tenantfair.")
        for message in run_checks(tags=["tenantfair"], databases=databases)
    ]


def test_an_unknown_option_has_no_effect(celery_project):
    celery_project["COLOUR"] = "red"

    (message,) = run_checks(tags=["tenantfair"], databases=[])

    assert message.id == "tenantfair.W013"
    assert "TENANTFAIR['CELERY']['COLOUR'] is not a key, and has no effect" in message.msg


def test_a_project_without_tasks_setting_has_no_message(settings):
    settings.TASKS = {}
    assert ids() == []


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"APP": None}, "must be the dotted path of a Celery app"),
        ({"APP": "shop.celery.app"}, "cannot be imported"),
        ({"APP": 3}, "must be a dotted path"),
        ({"TENANT": "tests.contrib.celery.project.calls"}, "must be the dotted path of a function"),
        ({"TENANT": "os.path.basename"}, "must take (name, args, kwargs)"),
        ({"ISOLATE_SOFT_LIMITS": "no"}, "True or False"),
        ({"TENNANT": "x"}, "TENANT"),
        ({"FIRST_PRIORITY": "redis"}, "'highest' or 'lowest'"),
    ],
)
def test_a_bad_option_is_named(celery_project, options, said):
    celery_project.update(options)
    (message,) = run_checks(tags=["tenantfair"], databases=[])
    assert (message.id, said in message.msg) == ("tenantfair.E201", True)


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        ("broker_write_url", "memory://", "W201"),
        ("task_protocol", 1, "E202"),
        ("task_send_sent_event", True, "W203"),
        ("result_backend", "rpc://", "E202"),
        ("worker_max_tasks_per_child", 10, "W203"),
        ("worker_pool", "solo", "W203"),
        ("task_queues", [Broadcast("all")], "W203"),
        ("task_soft_time_limit", 10, "W204"),
        ("broker_transport_options", {"queue_order_strategy": "priority"}, "W205"),
    ],
)
def test_a_setting_that_does_not_work_as_before_is_reported(conf, name, value, expected):
    conf[name] = value
    assert ids() == [expected]


@pytest.mark.parametrize(
    ("name", "value"),
    [("acks_on_timeout", False), ("reject_on_worker_lost", False), ("Request", "shop.requests:Request")],
)
def test_an_option_of_a_task_without_effect_is_reported(monkeypatch, name, value):
    monkeypatch.setattr(note, "reject_on_worker_lost", True)
    monkeypatch.setattr(note, name, value, raising=False)
    monkeypatch.setattr(note, "acks_late", True)
    assert ids() == ["W203"]


def test_a_receiver_of_a_signal_that_is_never_sent_is_reported():
    def receiver(**_):
        pass

    signals.task_unknown.connect(receiver)
    try:
        assert ids() == ["W203"]
    finally:
        signals.task_unknown.disconnect(receiver)


def test_tasks_that_cannot_be_imported_do_not_stop_other_commands(monkeypatch):
    monkeypatch.setattr(checks, "import_tasks", lambda: __import__("shop_is_missing"))
    assert ids() == ["W202"]


@pytest.mark.django_db
def test_most_runs_without_a_tenant_are_reported():
    with tenant("acme"):
        for _ in range(10):
            note.delay()
    for _ in range(10):
        note.delay()
    assert ids(databases=["default"]) == []
    note.delay()
    assert (ids(databases=["default"]), ids()) == (["W206"], [])


def test_a_projects_control_command_is_reported(monkeypatch):
    monkeypatch.setitem(Panel.data, "refresh", lambda state: None)
    assert ids() == ["W203"]


def test_an_expiry_of_results_is_reported_until_a_retention_replaces_it(conf, settings):
    conf.update(result_backend="tenantfair://", result_expires=3600)
    assert ids() == ["W203"]
    settings.TENANTFAIR = {**settings.TENANTFAIR, "RETENTION": {"completed": "1h"}}
    assert ids() == []


def test_a_second_app_does_not_start_the_checks_again(monkeypatch):
    apps = [Celery(name, broker="tenantfair://", set_as_current=False) for name in ("ours", "other")]
    monkeypatch.setattr("tests.contrib.celery.project.app", apps[0])
    nested = []
    monkeypatch.setattr("celery.fixups.django.DjangoWorkerFixup.validate_models", lambda _: nested.append(1))
    assert (ids(), nested) == ([], [])


def test_what_task_processes_honour_is_not_reported(conf, settings):
    settings.TENANTFAIR = {**settings.TENANTFAIR, "POOL": "processes"}
    conf["worker_max_tasks_per_child"] = conf["task_soft_time_limit"] = 10
    assert ids() == []


@pytest.mark.parametrize(
    "path",
    [
        "celery.result.AsyncResult._maybe_set_cache",
        "celery.backends.base.Backend._ensure_not_eager",
        "celery.backends.base.Backend._get_result_meta",
        "kombu.transport.virtual.Channel._inplace_augment_message",
        "kombu.transport.virtual.Channel._lookup",
        "kombu.transport.virtual.Transport._deliver",
    ],
)
def test_a_private_name_that_celery_has_lost_is_reported(monkeypatch, path):
    monkeypatch.delattr(path)
    assert ids() == ["W012"]


@pytest.mark.django_db(transaction=True)
def test_a_worker_logs_a_lost_name_and_still_starts(monkeypatch, caplog):
    monkeypatch.delattr("celery.backends.base.Backend._get_result_meta")

    assert Worker(until_idle=True, listen=False).run() == 0
    assert "._get_result_meta, which the installed version lacks" in caplog.text


def deployment_ids(level=0):
    found = run_checks(tags=["tenantfair"], include_deployment_checks=True, databases=[])
    return {message.id.removeprefix("tenantfair.") for message in found if message.is_serious(level)}


def test_eager_tasks_are_reported_for_a_deployment_only(conf):
    assert "I202" not in deployment_ids()
    conf.task_always_eager = True
    assert ("I202" in deployment_ids(), ids()) == (True, [])


def test_celerys_time_limit_is_enough_unless_there_are_other_tasks(conf, settings):
    conf.task_time_limit = 60
    assert "W010" in deployment_ids()
    settings.TASKS = {}
    assert "W010" not in deployment_ids()
    conf.task_time_limit = None
    assert "W010" in deployment_ids()


@pytest.mark.parametrize(("broker", "expected"), [("memory://", ["I201"]), ("tenantfair://", []), (None, [])])
def test_a_second_app_with_a_broker_of_its_own_is_reported(broker, expected):
    with Celery("second", broker=broker, set_as_current=False):
        assert ids() == expected


def test_neither_a_second_broker_nor_eager_tasks_fail_a_check_that_stops_at_warnings(conf):
    before = deployment_ids(level=WARNING)
    conf.task_always_eager = True
    with Celery("second", broker="memory://", set_as_current=False):
        assert deployment_ids() >= {"I201", "I202"}
        assert deployment_ids(level=WARNING) == before


def test_tasks_that_get_a_process_for_a_soft_limit_are_named_until_the_project_chooses(
    celery_project, monkeypatch
):
    monkeypatch.setattr(note, "soft_time_limit", 10)
    (message,) = checks.check_app()
    assert (message.id, message.level < WARNING) == ("tenantfair.I203", True)
    assert (note.name in message.msg, "ISOLATE_SOFT_LIMITS" in message.hint) == (True, True)
    celery_project["ISOLATE_SOFT_LIMITS"] = False
    assert ids() == []


@pytest.mark.parametrize(
    ("routes", "keys", "is_named"),
    [
        ({"shop.*": {"queue": "bulk"}}, {}, True),
        (["shop.route", len, [("shop.*", "bulk")]], {}, True),
        (None, {}, False),
        ({"shop.*": "bulk"}, {"TENANT_MODE": "none"}, False),
        ({"shop.*": "bulk"}, {"QUEUE_TURNS": ["bulk"]}, False),
        ({"shop.*": "bulk"}, {"QUEUE_LIMITS": {"bulk": {"cap": 5}}}, False),
    ],
)
def test_several_queues_without_turns_are_named(settings, monkeypatch, routes, keys, is_named):
    app = Celery(broker="tenantfair://", set_as_current=False, task_routes=routes)
    monkeypatch.setattr(checks.options, "get_app", lambda: app)
    settings.TENANTFAIR = settings.TENANTFAIR | {"QUEUE_TURNS": []} | keys

    found = [each.msg for each in checks.check_app() if each.id == "tenantfair.I204"]

    assert [text.endswith(": bulk, celery") for text in found] == [True] * is_named


def test_another_broker_is_reported_with_both_names_of_the_setting(conf):
    conf.broker_write_url = "memory://"

    (warning,) = (each for each in run_checks() if each.id == "tenantfair.W201")

    assert {"CELERY_BROKER_URL", "BROKER_URL"} <= set(warning.hint.split())
