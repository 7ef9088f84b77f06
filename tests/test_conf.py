"""`settings.TENANTFAIR`: every key is checked, read late, and not taken for another that equals it."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import fields
from datetime import timedelta
from typing import Any

import pytest
from django.test import override_settings
from hypothesis import assume, given
from hypothesis import strategies as st

from tenantfair.conf import get_settings, ignored_keys
from tenantfair.conf.values import MAX_CAP, Settings
from tenantfair.exceptions import ConfigurationError


def reading(**values: Any) -> Settings:
    with override_settings(TENANTFAIR=values):
        return get_settings()


def test_a_project_without_the_setting_gets_a_cap_and_a_reserve(settings):
    del settings.TENANTFAIR
    found = get_settings()

    assert (found.tenant_mode, found.engine, found.default_max_active_runs) == (
        "required",
        "tenant_fair",
        100,
    )
    assert (found.concurrency, found.share, found.reserve, found.reserve_process) == (
        20,
        "slots",
        "small",
        True,
    )
    assert (found.retention, found.default_timeout) == ({}, None)
    assert found.heartbeat_seconds == found.lease_seconds / 4


@pytest.mark.parametrize("mode", ["single", "none"])
def test_a_project_without_tenants_gets_neither(mode):
    found = reading(TENANT_MODE=mode)

    assert (found.default_max_active_runs, found.share, found.reserve_process) == (MAX_CAP, "starts", False)


def test_none_is_a_choice_for_the_synchronous_connections():
    found = reading(EVENT_LOOP_SYNC_CONNECTIONS=None, DEFAULT_MAX_ACTIVE_RUNS=None)

    assert (found.event_loop_sync_connections, found.default_max_active_runs) == (None, 100)


def test_no_tenants_means_the_legacy_engine_unless_another_is_named() -> None:
    assert reading(TENANT_MODE="none").engine == "legacy"
    assert reading(TENANT_MODE="none", ENGINE="tenant_fair").engine == "tenant_fair"
    with pytest.raises(ConfigurationError, match="knows no tenants"):
        reading(ENGINE="fifo")


@pytest.mark.parametrize(
    ("key", "values"),
    [
        ("DEFAULT_MAX_ACTIVE_RUNS", [0, -1, 2_147_483_648, True, "4", 4.0]),
        ("CONCURRENCY", [0, 1001, True, "8"]),
        ("LEASE_SECONDS", [0, 86_401, 60.0]),
        ("MAX_ATTEMPTS", [0, 32_768]),
        ("RETRY_LIMIT", [-1, 32_768]),
        ("MAX_PAYLOAD_BYTES", [1, 64 * 1024 * 1024 + 1]),
        ("MAX_PAYLOAD_DEPTH", [0, 257]),
        ("POLL_INTERVAL", [0, 3601, "2h", "", True, float("nan")]),
        ("DRAIN_TIMEOUT", [-1, 86_401]),
        ("HEARTBEAT_INTERVAL", [0, 28_801, True]),
        ("TENANT_MODE", ["some", None]),
        ("ENGINE", ["fair", None]),
        ("DATABASE", ["elsewhere", 1, None]),
        ("LISTEN_DATABASE", ["elsewhere"]),
        ("LISTEN", ["yes", 1]),
        ("LOG_TENANTS", ["yes", 0]),
        ("TASK_MODULES", ["app.tasks", [1]]),
        ("TENANT_FROM_REQUEST", [1]),
        ("default_max_active_runs", [4]),
        ("CANCEL_GRACE", [None, -1]),
    ],
)
def test_a_value_that_cannot_work_is_refused_by_its_key(key: str, values: list[Any]) -> None:
    for value in values:
        with pytest.raises(ConfigurationError, match=key):
            reading(**{key: value})


@pytest.mark.parametrize(
    ("key", "value", "remedy"),
    [
        ("CONCURRENCY", "4", "int()"),
        ("DEFAULT_MAX_ACTIVE_RUNS", "", "leave the key out"),
        ("LEASE_SECONDS", 60.0, "not a float"),
        ("POLL_INTERVAL", "0,5", "write a number and a unit"),
        ("LISTEN", "false", '== "true"'),
        ("TASK_MODULES", "a,b", 'split(",")'),
    ],
)
def test_a_value_from_the_environment_is_refused_with_its_conversion(key, value, remedy):
    with pytest.raises(ConfigurationError, match=key) as caught:
        reading(**{key: value})

    assert remedy in str(caught.value)


def test_seconds_may_be_a_timedelta():
    found = reading(LEASE_SECONDS=timedelta(minutes=2), POLL_INTERVAL=timedelta(milliseconds=500))

    assert (found.lease_seconds, found.poll_interval) == (120, 0.5)
    with pytest.raises(ConfigurationError, match="LEASE_SECONDS"):
        reading(LEASE_SECONDS=timedelta(seconds=60.5))


def test_durations_and_rates_may_be_text():
    found = reading(
        LEASE_SECONDS="2 minutes",
        POLL_INTERVAL="0.5",
        DEFAULT_RATE="10 per minute",
        RETENTION={"failed": "7d"},
    )

    assert found == reading(
        LEASE_SECONDS=120, POLL_INTERVAL=0.5, DEFAULT_RATE="10/m", RETENTION={"failed": 604_800}
    )
    assert type(found.lease_seconds) is int


@pytest.mark.parametrize("age", ["7d", "1 week", timedelta(days=7)])
def test_one_age_is_the_retention_of_every_finished_run(age):
    assert reading(RETENTION=age).retention == {"completed": 604_800, "failed": 604_800, "cancelled": 604_800}


@pytest.mark.parametrize("age", [0, False, 90, 604_800, "", "0", "90", "6m", "6M", "off", "-1d"])
def test_one_age_without_a_clear_unit_is_refused(age):
    with pytest.raises(ConfigurationError, match="RETENTION"):
        reading(RETENTION=age)


@pytest.mark.parametrize(
    ("key", "single"),
    [
        ("RETENTION", "7"),
        ("QUEUE_MAX_WAIT", "1m"),
        ("QUEUE_CAPS", "3"),
        ("QUEUE_RATES", "60/m"),
        ("QUEUE_LIMITS", "5"),
    ],
)
def test_only_the_text_of_a_dictionary_gets_the_advice_to_load_it(key, single):
    with pytest.raises(ConfigurationError, match=r"json\.loads"):
        reading(**{key: ' {"failed": "7d"}'})
    with pytest.raises(ConfigurationError, match="such as") as caught:
        reading(**{key: single})

    assert "json" not in str(caught.value)


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"CONCURENCY": 4}, "TENANTFAIR: 'CONCURENCY' is not a key. Did you mean 'CONCURRENCY'?"),
        ({"retention": {}}, "Did you mean 'RETENTION'?"),
        ({"POL": 1, "SHAER": 1}, "Did you mean 'POOL'? 'SHAER' is not a key. Did you mean 'SHARE'?"),
        ({"CELLERY": {}}, "Did you mean 'CELERY'?"),
        (
            {"RETENTION": {"canceled": "7d"}},
            "['RETENTION']: 'canceled' is not a key. Did you mean 'cancelled'?",
        ),
        ({"RETENTION": {"done": "7d"}}, "Known: completed, failed, cancelled."),
        ({"RETENTION": {"failed": "7"}}, "'7' has no unit"),
        ({"LEASE_SECONDS": "60.5s"}, "must be whole seconds"),
        ({"DEFAULT_RATE": "10/M"}, "minutes or months"),
    ],
)
def test_a_mistake_gets_its_likely_remedy(values, message):
    with pytest.raises(ConfigurationError) as caught:
        reading(**values)

    assert message in str(caught.value)


@given(key=st.sampled_from([field.name.upper() for field in fields(Settings)][:-3]), data=st.data())
def test_a_key_with_two_wrong_letters_is_a_typo(key, data):
    for _ in range(2):
        at, removed = data.draw(st.integers(0, len(key))), data.draw(st.integers(0, 1))
        key = key[:at] + data.draw(st.sampled_from(["", "E", "_", "x"])) + key[at + removed :]
    assume(not hasattr(Settings, key.lower()))

    with pytest.raises(ConfigurationError, match="is not a key"):
        reading(**{key: 1})


@pytest.mark.parametrize(
    ("key", "hint"),
    [
        ("BURST", "Did you mean 'DEFAULT_BURST'?"),
        ("CONCURRENCY_MAX", "Did you mean 'CONCURRENCY'?"),
        ("DEFAULTS", "See the settings reference."),
        ("COLOUR", "See the settings reference."),
        (7, "See the settings reference."),
    ],
)
def test_any_other_unknown_key_has_no_effect_and_is_named(settings, key, hint):
    settings.TENANTFAIR = {key: 1}

    assert get_settings() == Settings()
    assert ignored_keys() == [f"TENANTFAIR[{key!r}] is not a key, and has no effect. {hint}"]


SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text() | st.binary() | st.timedeltas()


@given(
    key=st.sampled_from([field.name.upper() for field in fields(Settings)]) | st.text(),
    value=SCALARS | st.lists(SCALARS, max_size=2) | st.dictionaries(st.text(), SCALARS, max_size=2),
)
def test_any_setting_gives_settings_or_a_configuration_error(key, value):
    with suppress(ConfigurationError):
        assert isinstance(reading(**{key: value}), Settings)


def test_three_heartbeats_fit_into_a_lease() -> None:
    assert reading(LEASE_SECONDS=31, HEARTBEAT_INTERVAL=10).heartbeat_seconds == 10
    with pytest.raises(ConfigurationError, match="three heartbeats"):
        reading(LEASE_SECONDS=30, HEARTBEAT_INTERVAL=10)


def test_a_change_is_seen_at_once_also_inside_the_same_dictionary() -> None:
    values: dict[str, Any] = {"CONCURRENCY": 1}
    with override_settings(TENANTFAIR=values):
        assert get_settings().concurrency == 1
        values["CONCURRENCY"] = 2
        assert get_settings().concurrency == 2
        values["CONCURRENCY"] = True
        with pytest.raises(ConfigurationError, match="CONCURRENCY"):
            get_settings()
        values["CONCURRENCY"] = 1
        assert get_settings().concurrency == 1


@override_settings(TENANTFAIR=[])
def test_anything_but_a_dictionary_is_refused() -> None:
    with pytest.raises(ConfigurationError, match="dictionary"):
        get_settings()


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("SHARE", "turns"),
        *(("DEFAULT_RATE", value) for value in ("fast", "", 100)),
        *(("DEFAULT_BURST", value) for value in (0, 100_001, True, "5")),
        *(("QUEUE_CAPS", value) for value in ([], "mail", {"": 1}, {1: 1}, {"mail": 0}, {"mail": True})),
    ],
)
def test_a_wrong_scheduling_setting_is_named(key: str, value: Any) -> None:
    with pytest.raises(ConfigurationError, match=key):
        reading(**{key: value})


@pytest.mark.parametrize(
    ("key", "value"),
    [("SHARE", "slots"), ("DEFAULT_RATE", "1/s"), ("DEFAULT_BURST", 2), ("QUEUE_CAPS", {"mail": 1})],
)
def test_the_legacy_engine_refuses_scheduling_settings(key: str, value: Any) -> None:
    assert getattr(reading(TENANT_MODE="none", ENGINE="tenant_fair", **{key: value}), key.lower()) == value
    with pytest.raises(ConfigurationError, match=f"{key}.*FIFO engine"):
        reading(TENANT_MODE="none", **{key: value})


def test_a_single_tenant_gets_the_fair_engine_and_no_cap_unless_one_is_named() -> None:
    found = reading(TENANT_MODE="single")

    assert (found.engine, found.has_tenants, found.default_max_active_runs) == (
        "tenant_fair",
        False,
        2**31 - 1,
    )
    assert reading(TENANT_MODE="single", DEFAULT_MAX_ACTIVE_RUNS=3).default_max_active_runs == 3


def test_the_stored_name_of_the_fifo_engine_is_refused_with_that_of_the_setting() -> None:
    with pytest.raises(ConfigurationError, match="one of tenant_fair, fifo"):
        reading(TENANT_MODE="single", ENGINE="legacy")


@pytest.mark.parametrize("key", ["KEEP_CONNECTIONS", "DRAIN_TIMEOUT"])
def test_stating_auto_changes_nothing_and_stating_a_value_ends_it(key):
    assert reading(**{key: "auto"}) == reading()
    assert reading().automatic - reading(**{key: getattr(reading(), key.lower())}).automatic == {key}
