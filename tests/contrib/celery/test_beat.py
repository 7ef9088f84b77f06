"""A signal waits for the task that beat is sending, and a second one does not."""

import signal

import pytest
from django.db import connection

from tenantfair.contrib.celery import beat
from tenantfair.models import Run


def test_a_second_signal_ends_a_send_even_inside_the_handler_of_the_first(monkeypatch):
    arriving, steps = [signal.SIGTERM], []

    def set_handler(number, handler):
        while arriving:
            beat._on_stop(pytest.fail, arriving.pop(), None)

    def send():
        with monkeypatch.context() as patch, beat.sending():
            patch.setattr(signal, "signal", set_handler)
            beat._on_stop(pytest.fail, signal.SIGINT, None)
            steps.append("the send goes on")

    with pytest.raises(SystemExit):
        send()

    assert (arriving, steps) == ([], [])


@pytest.mark.django_db(transaction=True)
def test_beat_can_save_its_schedule_after_an_exit_in_the_middle_of_a_query(monkeypatch):
    def send():
        connection.ensure_connection()
        with monkeypatch.context() as patch, beat.sending():
            patch.setattr(signal, "signal", lambda number, handler: None)
            beat._on_stop(pytest.fail, signal.SIGINT, None)
            connection.connection.pgconn.send_query(b"SELECT 1")
            beat._on_stop(pytest.fail, signal.SIGTERM, None)

    with pytest.raises(SystemExit):
        send()

    assert Run.objects.count() == 0
