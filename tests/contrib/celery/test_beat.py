"""A signal waits for the task that beat is sending, and a second one does not."""

import signal

import pytest

from tenantfair.contrib.celery import beat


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
