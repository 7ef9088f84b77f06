"""An integer that Python refuses to print gets the same error as any other that is too large."""

import inspect
from datetime import timedelta
from itertools import product
from uuid import uuid4

import pytest

from tenantfair import conf, leases, monitoring, moving, policy, runs, testing
from tenantfair.backend import Options, for_tenant, task_options
from tenantfair.compat import InvalidTask, InvalidTaskBackend
from tenantfair.exceptions import ConfigurationError, TenantFairError
from tenantfair.monitoring.prometheus import DomainCollector
from tenantfair.periodic import entries
from tests.support.factories import policy_in_force
from tests.support.tasks import add

ENORMOUS = 10**100_000
VALUES = (ENORMOUS, -ENORMOUS, [ENORMOUS])
NEVER_NUMBERS = {"among", "figures", "queues", "scope_keys", "tenant_ids", "thresholds", "using"}
REQUIRED = {
    "budget": 100,
    "by": "wait",
    "cap": 1,
    "demand": 1,
    "limit": 1,
    "name": "default",
    "older_than": timedelta(days=1),
    "payload": 1,
    "period": "hour",
    "run_id": uuid4(),
    "scope_keys": ["acme"],
    "source": "default",
    "target": "default",
    "task": add,
    "tenant": "acme",
    "tenant_id": "acme",
    "tenant_ids": ["acme"],
    "worker_id": "w",
}


def parameters(function):
    return {
        name: parameter.default is parameter.empty
        for name, parameter in inspect.signature(function).parameters.items()
    }


FUNCTIONS = [
    *(
        function
        for module in (runs, policy, leases, monitoring, moving)
        for name in module.__all__
        if inspect.isfunction(function := getattr(module, name))
        and all(name in REQUIRED for name, is_required in parameters(function).items() if is_required)
    ),
    *(
        testing.drain,
        for_tenant,
        task_options,
        DomainCollector,
        monitoring.Thresholds,
    ),
]


@pytest.mark.django_db(transaction=True)
def test_as_any_argument():
    policy_in_force()
    bare = []
    for function in FUNCTIONS:
        names = parameters(function)
        valid = {name: REQUIRED[name] for name in names if names[name] or name in ("tenant_id", "task")}
        for name, value in product(names.keys() - NEVER_NUMBERS, VALUES):
            try:
                function(**valid | {name: value})
            except (TenantFairError, InvalidTask):
                pass
            except Exception as error:
                # Some functions are documented to raise a plain ValueError, which names the argument.
                if not (type(error) is ValueError and str(error).startswith(name)):
                    bare.append(f"{function.__name__}({name}): {error!r}")

    assert len(FUNCTIONS) > 40
    assert bare == []


@pytest.mark.parametrize("key", conf.rules.RULES)
def test_as_any_setting(key, settings):
    for value in (*VALUES, {"failed": ENORMOUS}, {ENORMOUS: 1}):
        settings.TENANTFAIR = {key: value}
        with pytest.raises(ConfigurationError):
            conf.get_settings()


@pytest.mark.parametrize("key", ["tenant", "retry_limit", "database"])
def test_as_an_option_of_the_backend(key):
    with pytest.raises(InvalidTaskBackend, match=f"{key}.*too large to show"):
        Options.of({key: ENORMOUS}, "default")


@pytest.mark.parametrize("key", ["priority", "queue_name", "run_after", "tenant"])
def test_as_a_default_of_a_task(key):
    with pytest.raises(InvalidTask):
        add.using(**{key: ENORMOUS})


@pytest.mark.parametrize("key", entries._KEYS)
def test_in_a_periodic_entry(key):
    valid = {"task": add.module_path, "args": [1, 2], "tenant": "acme", "every": 60}
    with pytest.raises(entries.InvalidEntry):
        entries.read(valid | {key: ENORMOUS})
