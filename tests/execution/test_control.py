"""A task's call is interrupted from another thread, where the interpreter can do that."""

from types import SimpleNamespace

from tenantfair.execution import control


def test_a_greenlet_is_not_interrupted_and_nothing_waits_for_that(monkeypatch):
    """gevent replaces `get_ident()` with the id of the greenlet, which the interpreter does not know."""

    def sleep(seconds):
        raise AssertionError("it waits for an exception that never comes")

    monkeypatch.setattr(
        control, "threading", SimpleNamespace(get_ident=lambda: 1, Lock=control.threading.Lock)
    )
    monkeypatch.setattr(control, "time", SimpleNamespace(sleep=sleep))
    call = control.CallControl()

    assert call.call(lambda: call.interrupt() or "went on", None) == "went on"
