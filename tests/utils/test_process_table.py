"""A process is recognised by its mark, however long its program takes to load."""

import errno
import os
import subprocess
from functools import partial
from unittest.mock import Mock

import psutil
import pytest

from tenantfair.utils import process_table

start = partial(subprocess.Popen, ["cat"], stdin=subprocess.PIPE, process_group=0)


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(process_table, "_LOADING_SECONDS", 3600)
    monkeypatch.setattr(process_table, "_DYING_SECONDS", 3600)


@pytest.fixture
def child(monkeypatch):
    """The only process in the table. It has the mark "ours"."""
    with start(env={process_table.MARK: "ours"}) as process:
        monkeypatch.setattr(psutil, "pids", lambda: [process.pid])
        yield process


def marked(session=None):
    return [each.pid for each in process_table.Table((), session).family(None, "ours")]


def answer(monkeypatch, **methods):
    """Let each of the `methods` of a process give its answers in turn. One more call fails."""
    for name, answers in methods.items():
        monkeypatch.setattr(psutil.Process, name, Mock(side_effect=answers))


def test_a_process_is_found_in_its_session_and_in_no_other(child):
    assert (marked(), marked(os.getsid(0)), marked(child.pid)) == ([child.pid], [child.pid], [])


@pytest.mark.parametrize("arguments", [[[]], [["sh"], []], [["sh"], ["cat"]]], ids=str)
def test_a_process_is_found_when_its_program_has_loaded(child, monkeypatch, arguments):
    answer(monkeypatch, cmdline=[*arguments, ["cat"]], environ=[{}, {process_table.MARK: "ours"}])

    assert marked() == [child.pid]


def test_a_process_is_found_when_its_session_began_outside_the_pid_namespace(child, monkeypatch):
    monkeypatch.setattr(os, "getsid", lambda _: 0)

    assert marked(0) == [child.pid]


def test_a_kernel_thread_is_not_waited_for(child, monkeypatch):
    answer(monkeypatch, memory_info=[Mock(vms=0)], cmdline=[[]], environ=[{}])

    assert marked() == []


def test_an_empty_environment_is_not_waited_for(child, monkeypatch):
    answer(monkeypatch, cmdline=[["cat"], ["cat"]], environ=[{}])

    assert marked() == []


def test_a_group_has_ended_when_its_killing_returns_and_others_are_spared():
    with start() as killed, start() as spared:
        process_table.kill_led_by([killed.pid])

        assert (process_table.read(killed.pid), process_table.read(spared.pid).pid) == (None, spared.pid)
    assert (killed.returncode, spared.returncode) == (-9, 0)


def test_a_process_is_found_where_proc_shows_nothing_but_processes(child, monkeypatch, tmp_path):
    """As under systemd's `ProcSubset=pid`."""
    (tmp_path / str(child.pid)).symlink_to(f"/proc/{child.pid}")
    monkeypatch.setattr(psutil, "PROCFS_PATH", str(tmp_path), raising=False)

    assert marked() == [child.pid]


def test_a_parent_comes_before_its_child_whatever_their_ids(monkeypatch):
    script = ["sh", "-c", "exec 3<&0; cat <&3 & echo $!; wait"]
    environment = {**os.environ, process_table.MARK: "ours"}
    with subprocess.Popen(script, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment) as shell:
        cat = int(shell.stdout.readline())
        monkeypatch.setattr(psutil, "pids", lambda: [cat, shell.pid])

        assert marked() == [shell.pid, cat]


def test_reading_a_process_raises_nothing_when_no_descriptor_is_left(child, monkeypatch):
    monkeypatch.setattr(psutil.Process, "status", Mock(side_effect=OSError(errno.EMFILE, "too many")))

    assert (process_table.read(child.pid), process_table.wants_cpu(child.pid)) == (None, False)
