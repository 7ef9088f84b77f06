"""The replay of job logs: reading them, and replays from end to end."""

from __future__ import annotations

import gzip
import os
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from django.core.management import CommandError, call_command
from hypothesis import given
from hypothesis import strategies as st

from example_project.demo.management.commands.replay import Command
from example_project.demo.replay.swf import BadLine, Job, UnreadableLog, parse_job, parse_log, read_log

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]
SYNTHETIC = ROOT / "example_project" / "demo" / "data" / "synthetic.swf"
NASA = Path(
    os.environ.get("TENANTFAIR_SWF") or ROOT.parent / "shared" / "data" / "NASA-iPSC-1993-3.1-cln.swf.gz"
)
GOOD = "1 100 7 30 4 -1 -1 -1 -1 -1 1 12 1 -1 -1 -1 -1 -1"


def replay(*arguments: object) -> subprocess.CompletedProcess[str]:
    """`manage.py replay`, on the server that this test run uses."""
    return subprocess.run(
        [sys.executable, "example_project/manage.py", "replay", *map(str, arguments)],
        cwd=ROOT,
        env={name: value for name, value in os.environ.items() if name != "DJANGO_SETTINGS_MODULE"},
        check=False,
        capture_output=True,
        text=True,
        timeout=300,
    )


def test_a_job_is_its_submit_wait_and_run_time_and_its_user() -> None:
    assert parse_job(GOOD) == Job(submit=100, wait=7, run=30, user="user-12")


def test_what_a_log_does_not_know_is_not_taken_for_a_number() -> None:
    assert parse_job(GOOD.replace(" 7 ", " -1 ")).wait is None


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("1 100 7", "3 fields instead of 18"),
        (f"{GOOD} 99", "19 fields instead of 18"),
        (GOOD.replace("100", "soon"), "field 2 is no number: 'soon'"),
        (GOOD.replace("30", "nan"), "field 4 is no number: 'nan'"),
        (GOOD.replace("30", "inf"), "field 4 is no number: 'inf'"),
        (GOOD.replace("100", "-1"), "no submit time"),
        (GOOD.replace("30", "-1"), "no run time"),
        (GOOD.replace(" 12 ", " -1 "), "no user"),
        (GOOD.replace(" 12 ", " 1.5 "), "no user"),
    ],
)
def test_a_line_that_describes_no_job_says_why(line: str, reason: str) -> None:
    with pytest.raises(BadLine, match=f"^{reason}$"):
        parse_job(line)


def test_a_log_keeps_its_jobs_by_submit_time_and_the_numbers_of_its_bad_lines() -> None:
    log = parse_log(["; Version: 2.2\n", "\n", GOOD, "nonsense\n", GOOD.replace("100", "50")])

    assert [job.submit for job in log.jobs] == [50, 100]
    assert log.problems == [(4, "1 fields instead of 18")]
    assert log.header == "Version: 2.2"


def test_a_limit_ends_the_reading() -> None:
    log = parse_log([GOOD, GOOD, "nonsense"], limit=2)

    assert (len(log.jobs), log.problems) == (2, [])


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([GOOD], False),
        ([GOOD.replace(" 7 ", " -1 ")], True),
        ([GOOD.replace(" 7 ", " 0 ")], True),
        (["; Note: the given submit", ";       times are actually start times", GOOD], True),
        (["; Note: the submit times are those of the queue", GOOD], False),
    ],
)
def test_submit_times_that_are_start_times_are_recognised(lines: list[str], expected: bool) -> None:
    assert parse_log(lines).submits_are_starts is expected


def test_a_log_is_read_plain_or_packed_whatever_its_name(tmp_path: Path) -> None:
    plain, packed = tmp_path / "a.gz", tmp_path / "b.swf"
    plain.write_text(f"{GOOD}\n")
    packed.write_bytes(gzip.compress(f"{GOOD}\n".encode()))

    assert read_log(plain).jobs == read_log(packed).jobs == [parse_job(GOOD)]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"; Version: 2.2\n", "holds no jobs"),
        (b"nonsense\n", "holds no jobs; line 1: 1 fields instead of 18"),
        (gzip.compress(GOOD.encode(), mtime=0)[:-12], "cannot be read"),
        (None, "cannot be read"),
    ],
)
def test_a_file_without_jobs_is_an_error(tmp_path: Path, content: bytes | None, message: str) -> None:
    path = tmp_path / "log.swf"
    if content is not None:
        path.write_bytes(content)

    with pytest.raises(UnreadableLog, match=message):
        read_log(path)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_line_ends_and_byte_order_marks_lose_no_job(tmp_path, encoding, end, pack):
    path = tmp_path / "log.swf"
    path.write_bytes(pack(end.join([GOOD, "; a note", GOOD]).encode(encoding)))

    log = read_log(path)

    assert (log.jobs, log.problems) == ([parse_job(GOOD)] * 2, [])


FIELD = st.integers(-1, 9).map(str) | st.floats().map(str) | st.text(max_size=3)


@given(st.text() | st.builds(GOOD.replace, st.sampled_from(GOOD.split()), FIELD))
def test_any_line_gives_a_job_or_says_what_is_wrong(line):
    with suppress(BadLine):
        job = parse_job(line)
        assert min(job.submit, job.run) >= 0


@given(start=st.sampled_from([b"", b"\x1f\x8b", b"\xff\xfe", f"{GOOD}\n".encode()]), rest=st.binary())
def test_any_file_gives_jobs_or_is_unreadable(tmp_path_factory, start, rest):
    path = tmp_path_factory.getbasetemp() / "any.swf"
    path.write_bytes(start + rest)

    with suppress(UnreadableLog):
        assert read_log(path).jobs


def test_the_synthetic_log_has_300_lines_of_which_8_are_bad() -> None:
    log = read_log(SYNTHETIC)

    assert len(SYNTHETIC.read_text().splitlines()) == 300
    assert (len(log.jobs), len(log.problems)) == (287, 8)
    assert "synthetic" in log.header
    assert not log.submits_are_starts


def test_a_replay_has_the_quick_starts_threads_cap_and_reserve_by_default(tmp_path: Path) -> None:
    path = tmp_path / "log.swf"
    path.write_text(f"{GOOD}\n" * 20)

    done = replay(path, "--speed", 15)

    assert done.returncode == 0, done.stdout + done.stderr
    assert "20 threads and a cap of 100" in done.stdout
    assert re.search(r"ideal FIFO +FIFO +tenantfair\n", done.stdout)
    assert re.search(r"mean user, mean( +[\d,]+){3}\n", done.stdout)
    # One user can't have the reserved threads, so its last jobs wait for a whole job of 30 s.
    assert int(re.search(r"median user, p95 +0 +\d+ +(\d+)\n", done.stdout)[1]) >= 30


def test_the_synthetic_log_is_replayed_under_fifo_and_both_shares() -> None:
    shares = "--share=starts", "--share=slots"
    done = replay(SYNTHETIC, "--seconds", 3, "--concurrency", 4, "--load", 0.9, "--users", *shares)

    assert done.returncode == 0, done.stdout + done.stderr
    assert "287 jobs of 14 users" in done.stdout
    assert "8 bad lines skipped" in done.stdout
    assert "start times" not in done.stdout
    assert "line 36 skipped: 16 fields instead of 18" in done.stderr
    assert "4 threads and no cap" in done.stdout
    assert "at a load of 0.90" in done.stdout
    assert re.search(
        r"ideal FIFO +FIFO +starts +slots\nlighter half of the users, p95( +[\d,]+){4}\n", done.stdout
    )
    assert "user-14" in done.stdout
    assert "No cap was exceeded" in done.stdout


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        ("; Version: 2.2", [], "holds no jobs"),
        (GOOD, ["--load=0.9"], "--load needs jobs that take time and are not all submitted at once"),
        (GOOD, ["--speed=0.001"], "would take over 50 minutes"),
    ],
)
def test_a_replay_that_cannot_be_made_is_an_error(tmp_path, text, options, message):
    path = tmp_path / "log.swf"
    path.write_text(f"{text}\n")

    with pytest.raises(CommandError, match=message):
        call_command(Command(), path, *options)


@pytest.mark.skipif(not NASA.exists(), reason=f"there is no {NASA.name}; TENANTFAIR_SWF may name one")
def test_the_nasa_log_is_replayed_and_its_lack_of_submit_times_said() -> None:
    done = replay(NASA, "--limit", 300, "--seconds", 4, "--load", 0.9, "--share", "slots", "--cap", 4)

    assert done.returncode == 0, done.stdout + done.stderr
    assert "300 jobs" in done.stdout
    assert "start times" in done.stdout
    assert re.search(r"ideal FIFO +FIFO +slots\n", done.stdout)
    assert "No cap was exceeded" in done.stdout


@pytest.mark.skipif(not NASA.exists(), reason=f"there is no {NASA.name}; TENANTFAIR_SWF may name one")
def test_the_nasa_log_is_read_whole() -> None:
    log = read_log(NASA)

    assert len(log.jobs) + len(log.problems) == 18_239
    assert log.submits_are_starts
