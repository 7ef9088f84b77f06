"""A process is recognised by its mark, in any session and however long its program takes to load."""

import subprocess
import threading
from functools import partial

import pytest

from tenantfair import process_table
from tenantfair.worker.system.watchdog_process import exists

PID = 4711


class Proc:
    """The files of one process, whose program is loaded until its environment has been read `reads` times."""

    def __init__(self, environment: bytes, reads: int, session: int = 1, flags: int = 0) -> None:
        self._environment, self._loading, self.reads = environment, reads, 0
        self._status = b"(sh) R 1 1 %d 0 -1 %d%s" % (session, flags, b" 1" * 16)

    def read(self, pid: int, name: str) -> bytes:
        is_loading = self.reads < self._loading
        if name == "environ":
            self.reads += 1
            return b"" if is_loading else self._environment
        return b"%d %s %d" % (pid, self._status, 0 if is_loading else 4096)


@pytest.fixture
def proc(monkeypatch):
    def install(environment, **options):
        files = Proc(environment, **options)
        monkeypatch.setattr(process_table, "_LOADING_SECONDS", 600)
        monkeypatch.setattr(process_table, "pids", lambda: {PID})
        monkeypatch.setattr(process_table, "_file", files.read)
        return files

    return install


def test_a_process_is_found_when_its_program_has_loaded(proc):
    proc(b"A=b\0TENANTFAIR_STARTED_BY=ours\0", reads=50)

    assert [each.pid for each in process_table.Table((), None).family(None, "ours")] == [PID]


def test_a_process_is_found_when_its_session_began_outside_the_pid_namespace(proc):
    proc(b"TENANTFAIR_STARTED_BY=ours\0", reads=0, session=0)

    assert [each.pid for each in process_table.Table((), 0).family(None, "ours")] == [PID]


def test_a_kernel_thread_is_not_waited_for(proc):
    files = proc(b"", reads=50, session=0, flags=0x208040)

    assert process_table.Table((), None).family(None, "ours") == []
    assert files.reads == 1


def test_an_empty_environment_is_not_waited_for(proc):
    files = proc(b"", reads=0)

    assert process_table.Table((), None).family(None, "ours") == []
    assert files.reads == 1


@pytest.mark.parametrize("has_proc", sorted({False, process_table.EXISTS}))
def test_a_group_has_ended_when_its_killing_returns_and_others_are_spared(monkeypatch, has_proc):
    monkeypatch.setattr(process_table, "EXISTS", has_proc)
    monkeypatch.setattr(process_table, "_DYING_SECONDS", 600)
    start = partial(subprocess.Popen, ["cat"], stdin=subprocess.PIPE, process_group=0)
    with start() as killed, start() as spared:
        threading.Thread(target=killed.wait).start()

        process_table.kill_led_by([killed.pid])

        assert not exists(killed.pid)
    assert (killed.returncode, spared.returncode) == (-9, 0)
