"""A process is recognised by its mark, however long its program takes to load."""

import pytest

from tenantfair import process_table

PID = 4711


class Proc:
    """The files of one process, whose program is loaded until its environment has been read `reads` times."""

    def __init__(self, environment: bytes, reads: int) -> None:
        self._environment, self._loading, self.reads = environment, reads, 0

    def read(self, pid: int, name: str) -> bytes:
        is_loading = self.reads < self._loading
        if name == "environ":
            self.reads += 1
            return b"" if is_loading else self._environment
        return b"%d (sh) R 1 1 1%s %d" % (pid, b" 1" * 19, 0 if is_loading else 4096)


@pytest.fixture
def proc(monkeypatch):
    def install(environment, *, reads):
        files = Proc(environment, reads)
        monkeypatch.setattr(process_table, "_LOADING_SECONDS", 600)
        monkeypatch.setattr(process_table, "pids", lambda: {PID})
        monkeypatch.setattr(process_table, "_file", files.read)
        return files

    return install


def test_a_process_is_found_when_its_program_has_loaded(proc):
    proc(b"A=b\0TENANTFAIR_STARTED_BY=ours\0", reads=50)

    assert [each.pid for each in process_table.Table((), None).family(None, "ours")] == [PID]


def test_an_empty_environment_is_not_waited_for(proc):
    files = proc(b"", reads=0)

    assert process_table.Table((), None).family(None, "ours") == []
    assert files.reads == 1
