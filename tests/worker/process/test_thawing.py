"""A frozen worker's process is replaced without running bytecode, and its successor learns its state."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

FROZEN = """
import ctypes, os, signal, sys
import django

django.setup()
from tenantfair.worker.pool import ThreadPool
from tenantfair.worker.process import exit, signals, thawing

if note := thawing.take_note():
    print(*note, os.getcwd())
    sys.exit()
pool, stops, send = ThreadPool(1, 5), signals.StopRequests().__enter__(), getattr(ctypes.PyDLL(None), "raise")
exit.Replacer().when_frozen(pool, stops)
os.chdir("/")
exec(sys.argv[1])
# Any Python function from here on could pass the GIL on.
number = int(exit.REPLACE_SIGNAL)
sys.settrace(lambda *_: os._exit(3))
send(number)
"""


@pytest.mark.parametrize(
    ("meanwhile", "note"),
    [
        ("pool.tasks_left = None; stops.poke()", "None False"),
        ("pool.tasks_left = 2; stops.add()", "2 True"),
        # As when the main thread has not had the GIL since the signal.
        ("signal.signal(15, lambda *_: None); signal.raise_signal(15)", "5 True"),
    ],
)
def test_the_signal_replaces_the_process_without_python_code(pytestconfig, meanwhile, note):
    command = [sys.executable, "-c", FROZEN, meanwhile]

    done = subprocess.run(
        command, cwd=pytestconfig.rootpath, capture_output=True, text=True, timeout=120, check=False
    )

    assert (done.returncode, done.stdout) == (0, f"{note} {pytestconfig.rootpath}\n"), done.stderr
