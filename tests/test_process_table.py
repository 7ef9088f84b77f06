"""A process is recognised by its mark, in any session and however long its program takes to load."""

import subprocess
import sys

import pytest

from tenantfair import process_table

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


FORKS = """
import multiprocessing, os, subprocess, sys, time
from tenantfair import process_table

def leave(pipe):
    os.setsid()
    pipe.send(None)
    time.sleep(60)

if __name__ == "__main__":
    own = subprocess.Popen(["cat"], stdin=subprocess.PIPE, start_new_session=True)
    ours, theirs = multiprocessing.Pipe()
    child = multiprocessing.get_context(sys.argv[1]).Process(target=leave, args=[theirs], daemon=True)
    child.start()
    theirs.close()
    ours.recv()
    process_table.kill_forks(os.getpid(), since=own.pid)
    multiprocessing.connection.wait([ours], 30)  # its end closes when it dies
    own.communicate()
    print(ours.poll(), own.returncode)
"""


@pytest.mark.slow
@pytest.mark.skipif(not process_table.EXISTS, reason="there is no /proc")
@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_a_multiprocessing_child_is_killed_in_any_session_and_a_detached_program_is_not(tmp_path, method):
    (script := tmp_path / "forks.py").write_text(FORKS)
    ended = subprocess.run([sys.executable, script, method], capture_output=True, text=True, check=True)
    assert ended.stdout == "True 0\n"
