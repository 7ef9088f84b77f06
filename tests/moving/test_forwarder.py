"""A worker forwards late runs, and does nothing where no tenant has moved."""

from concurrent.futures import Future

import pytest
from django.db import OperationalError

from tenantfair.worker.forwarder import Forwarder
from tests.moving.support import enqueue, ids_on, move
from tests.support.many_databases import down


def at_once(call):
    future = Future()
    try:
        future.set_result(call())
    except OperationalError as error:
        future.set_exception(error)
    return future


def test_with_one_database_it_makes_no_query(db, django_assert_num_queries):
    with django_assert_num_queries(0):
        Forwarder("default", start=at_once).step()


def test_a_target_that_is_down_is_reported_and_gets_the_run_later(east, monkeypatch):
    monkeypatch.setattr("tenantfair.worker.forwarder._ROUND_SECONDS", 0)
    forwarder = Forwarder("default", start=at_once)
    move()
    forwarder.step()
    assert not forwarder.is_sending
    run_id = enqueue()

    with down(east):
        forwarder.step()
    with pytest.raises(OperationalError):
        forwarder.step()
    assert ids_on("default") == [run_id]

    forwarder.step()
    assert (ids_on("default"), ids_on(east)) == ([], [run_id])
