"""Reading a signature never needs its annotations, which Python 3.14 evaluates only on demand."""

import sys
from functools import partial, wraps
from typing import TYPE_CHECKING

import pytest

from tenantfair.backend import for_tenant, task_options
from tenantfair.compat import task
from tenantfair.core.task_options import require_arguments_fit
from tenantfair.periodic.entries import read
from tenantfair.testing import drain

if sys.version_info < (3, 14):
    pytest.skip("earlier versions evaluate annotations at the definition", allow_module_level=True)

if TYPE_CHECKING:
    import decimal
    from collections.abc import Sequence
    from numbers import Integral


def backoff(failures: Integral) -> decimal.Decimal | None:
    return 0


def key(numbers: Sequence[int]) -> Integral:
    return len(numbers)


@task_options(retry_backoff=backoff, unique_key=key)
@task
def total(numbers: Sequence[int]) -> Integral:
    return sum(numbers)


class Backoff:
    def __init__(self, failures: Integral = 0): ...

    def __call__(self, failures: sys.only_in_the_stubs): ...


@pytest.mark.django_db
def test_such_a_task_is_enqueued_and_runs():
    for_tenant(total, "acme").enqueue([1, 2])

    assert [outcome.result for outcome in drain()] == [3]


def test_such_a_task_can_be_periodic():
    assert read({"task": total.module_path, "every": 60, "args": [[1]], "tenant": "acme"})


@pytest.mark.parametrize(
    "function",
    [backoff, partial(backoff), wraps(backoff)(lambda failures: 0), Backoff, Backoff(), Backoff().__call__],
    ids=["function", "partial", "wrapper", "class", "instance", "method"],
)
def test_the_arguments_are_still_checked(function):
    require_arguments_fit(function, 1, ())
    with pytest.raises(TypeError, match="too many"):
        require_arguments_fit(function, 2, ())
