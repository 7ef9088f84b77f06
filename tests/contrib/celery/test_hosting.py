"""The set-up of a task process."""

from contextlib import ExitStack

from celery import signals

from tenantfair.contrib.celery import lifecycle
from tenantfair.contrib.celery.options import get_app


def test_a_task_process_is_set_up_although_a_receiver_fails_and_is_not_announced_as_a_worker():
    sent = ["celeryd_init", "worker_init", "worker_process_init", "worker_process_shutdown"]
    seen = []

    def receive(signal, **_):
        seen.append(signal.name)
        if signal is signals.worker_init:
            raise OSError("the port is taken")

    with ExitStack() as stack:
        for name in (*sent, "worker_ready", "worker_shutdown"):
            getattr(signals, name).connect(receive)
            stack.callback(getattr(signals, name).disconnect, receive)
        with lifecycle.hosting(get_app(), 1, None):
            assert seen == sent[:-1]

    assert seen == sent
