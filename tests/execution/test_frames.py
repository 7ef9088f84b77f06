"""Freeing an exception's variables harms nothing that is still in use."""

import asyncio
import traceback

import pytest

from tenantfair.execution import execute
from tests.execution.steps import lease_for


def test_a_shared_generator_that_has_handed_on_the_error_goes_on():
    def reader():
        while True:
            try:
                raise ConnectionError
            except ConnectionError as error:
                yield error

    def fail():
        raise next(shared)

    shared = reader()
    outcomes = [execute(lease_for(fail)) for _ in range(2)]

    assert [each.error["exception_class_path"] for each in outcomes] == ["builtins.ConnectionError"] * 2


@pytest.mark.parametrize("in_coroutine", [False, True])
def test_a_log_handler_can_format_the_causes_later(caplog, in_coroutine):
    def fail():
        try:
            int("the cause's line")
        except ValueError as error:
            raise LookupError from error

    async def coroutine():
        fail()

    def run_coroutine():
        asyncio.run(coroutine())

    execute(lease_for(run_coroutine if in_coroutine else fail))

    record = next(each for each in caplog.records if each.exc_info)
    assert """int("the cause's line")""" in "".join(traceback.format_exception(*record.exc_info))
