"""The process ends on time also on a Python without the private exit functions."""

import subprocess
import sys

import pytest

from tenantfair.worker.system import exit

WITHOUT_THE_EARLY_HOOK = """
import threading, time
import django

django.setup()
from tenantfair.worker.system import exit

del threading._register_atexit
threading.Thread(target=time.sleep, args=[60]).start()
exit.limit_exit(78, time.monotonic())
"""


@pytest.mark.slow
def test_a_thread_is_cut_off_without_the_hook_that_runs_before_threads_are_joined():
    done = subprocess.run([sys.executable, "-c", WITHOUT_THE_EARLY_HOOK], check=False, timeout=30)

    assert done.returncode == 78


def test_exit_hooks_that_this_python_does_not_offer_are_skipped(monkeypatch):
    ran = []
    monkeypatch.delattr("threading._shutdown")
    monkeypatch.setattr("atexit._run_exitfuncs", lambda: ran.append("atexit"))

    exit.run_exit_hooks()

    assert ran == ["atexit"]
