"""The benchmarks run and write what they promise; how fast anything is, no test says."""

from __future__ import annotations

import itertools
import json
import os
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from tests.benchmarks import claimers, drain, page, peers, plots, snapshot, starts, table, turns
from tests.benchmarks.claimers import FACADE, FUNCTION, THROUGH
from tests.benchmarks.rows import FLOOR, OWN_FLOOR, Row, at_least, at_most, make_row
from tests.support.docs_pages import ROOT

FIELDS = {"workload", "case", "demand", "clients", "value", "unit", "floor", "ratio", "target", "met"}
HEAD = {"machine", "postgresql", "python", "django", "psycopg", "probe_commit_ms", "probe_cpu_ms"}


def run(results: Path, *options: str, **environment: str) -> tuple[list[dict[str, Any]], str]:
    """Run the harness in a process of its own, as `make bench` does; return the rows and what it printed."""
    answer = subprocess.run(
        [
            sys.executable,
            "-m",
            "tests.benchmarks",
            "--rounds",
            "1",
            "--seconds",
            "0.1",
            "--results",
            results,
            *options,
        ],
        cwd=ROOT,
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    assert answer.returncode == 0, answer.stderr
    return json.loads((results / "latest.json").read_text()), answer.stdout


@pytest.fixture(scope="module")
def smallest(tmp_path_factory: pytest.TempPathFactory) -> tuple[list[dict[str, Any]], str, Path]:
    results = tmp_path_factory.mktemp("results")
    return *run(results, "--quick", "--only", "w2", "--peers", TENANTFAIR_PEERS=""), results


def test_every_row_has_its_fields_its_floors_and_its_machine(smallest: Any) -> None:
    rows, _, _ = smallest
    measured = [row for row in rows if row["workload"] == "W2"]
    assert {row["through"] for row in measured} == {THROUGH[kind] for kind in (FUNCTION, FACADE)}
    for row in measured:
        assert row.keys() >= FIELDS | HEAD
        assert (row["demand"], row["clients"], row["unit"]) == (8, 1, "claims/s")
        assert row["value"] > 0
        assert row["floor"] > 0
        assert row["own_floor"] > 0
        assert row["ratio"] == pytest.approx(row["value"] / row["floor"], rel=0.01)
        assert row["postgresql"]


def test_peers_that_are_not_there_are_said_not_to_have_run(smallest: Any) -> None:
    rows, printed, _ = smallest
    (row,) = [row for row in rows if row["workload"] == "peers"]
    assert (row["case"], row["note"], row["met"]) == ("all: not run", "TENANTFAIR_PEERS is not set", None)
    assert "not run" in printed


def run_with_peers(folder: Path, workload: str) -> list[dict[str, Any]]:
    """Return the rows of one quick workload beside the products whose modules are in `folder`."""
    found = {"TENANTFAIR_PEERS": str(folder), "TENANTFAIR_PEERS_PYTHON": sys.executable}
    rows, _ = run(folder, "--quick", "--only", workload, "--peers", **found)
    return rows


PEER = """
def setup(url): ...
def seed(url, groups): ...
def claimer(url, demand):
    return lambda: [("tenant", 1)] * demand
"""


def test_a_peer_takes_turns_with_us_and_a_broken_one_is_named(tmp_path: Path) -> None:
    (tmp_path / "peer_with_air.py").write_text(PEER)
    (tmp_path / "peer_broken.py").write_text("raise RuntimeError('not installed')")
    rows = run_with_peers(tmp_path, "w2")
    cells = [
        (row["workload"], row["demand"]) for row in rows if row["case"] == "peer with-air" and row["floor"]
    ]
    assert cells == [("W1", 1), ("W1", 8), ("W1", 32), ("W2", 8)]
    assert [row["note"] for row in rows if row["workload"] == "peers"] == ["RuntimeError: not installed"] * 2


# It dates each single enqueue a minute back, so that its figures can be told from all others.
WORKING_PEER = (
    PEER
    + """
import psycopg

def enqueue(url, runs): ...
def single(url):
    session = psycopg.connect(url, autocommit=True)
    return lambda now: session.execute("SELECT pg_notify('peer', %s)", [repr(now - 60)])
def worker(url, places, on_start, stop):
    session = psycopg.connect(url, autocommit=True)
    session.execute("LISTEN peer")
    for _ in range(5_000):
        on_start(0)
    for notification in session.notifies():
        on_start(float(notification.payload))
"""
)


def test_floors_and_other_workers_are_measured_end_to_end_beside_ours(tmp_path: Path) -> None:
    (tmp_path / "peer_oban.py").write_text(WORKING_PEER)
    (tmp_path / "peer_procrastinate.py").write_text("raise RuntimeError('not installed')")
    rows = run_with_peers(tmp_path, "w6")
    measured = [row for row in rows if row["workload"] == "W6"]
    ours, theirs = measured[::2], measured[1::2]
    assert [row["case"] for row in ours] == [row["case"] for row in theirs]
    assert [row["met"] is not None for row in ours] == [True, True, True, True, False]
    assert {(row["through"], row["met"]) for row in theirs} == {("oban", None)}
    assert all(row["value"] > 0 and row["floor"] > 0 and row["own_floor"] > 0 for row in measured)
    assert [row["value"] >= 60_000 for row in theirs if "to start" in row["case"]] == [True, True]
    assert "procrastinate, W6: not run" in [row["case"] for row in rows]


def test_starts_are_handed_out_stage_by_stage_and_missing_ones_are_counted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(starts, "LONGEST_SECONDS", 0)
    started = starts.Starts([2, 3])
    started(1)
    started(2)
    assert [start.enqueued_at for start in started.next_stage()] == [1, 2]
    started(3)
    with pytest.raises(TimeoutError, match="1 of 3 runs had started"):
        started.next_stage()


def test_what_a_turn_takes_beyond_its_share_is_taken_off_the_next() -> None:
    turn = turns.prepare(lambda: lambda: range(8), runs=12, seconds=3600)
    assert [turn().claimed for _ in range(4)] == [16, 8, 16, 8]


def test_sessions_in_turn_have_each_claimed_once_before_a_call_counts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    names, calls = iter("abc"), []
    monkeypatch.setattr(claimers, "claimer", lambda *_: partial(calls.append, next(names)))
    claim = claimers.rotator(FUNCTION, 3, "url", 8)
    turns.prepare(lambda: claim, runs=1, seconds=1)
    assert sorted(calls) == list("abc")
    for _ in range(4):
        claim()
    assert calls[3:] == list("bcab")


def test_a_rate_counts_all_of_each_turn_and_nothing_between() -> None:
    def turn(began: float, ended: float) -> turns.Turn:
        return turns.Turn(first=0, claimed=10, began=began, ended=ended, calls=[0.1], refused=0)

    assert drain.rate([[turn(0, 2), turn(1, 3)], [turn(50, 51), turn(50, 52)]]).per_second == 40 / 5


@pytest.mark.parametrize("cost", [1, 4])
def test_a_machine_that_speeds_up_hides_no_cost_of_a_held_snapshot(cost: int) -> None:
    machine = (0.99**turn for turn in itertools.count())

    def client(cost: int) -> list[turns.Turn]:
        return [turns.Turn(first=0, claimed=1, began=0, ended=1, calls=[cost * next(machine)], refused=0)]

    _, growth = snapshot.compare(partial(client, cost), partial(client, 1))
    assert growth == pytest.approx(cost, rel=0.02)


@pytest.mark.parametrize(("claims", "met"), [(snapshot.CLAIMS, True), (snapshot.CLAIMS - 1, False)])
def test_a_held_snapshot_meets_its_target_only_after_all_its_claims(claims: int, met: bool) -> None:
    held = snapshot.Held(claims=claims, p50_ms=1.0, growth=2.0, recovery=1.0)
    _, growth, _ = snapshot.rows_of("one tenant", {FACADE: held})
    assert growth.met is met


def test_the_table_is_printed_and_the_results_are_named(smallest: Any) -> None:
    _, printed, results = smallest
    assert printed.splitlines()[0].replace(" ", "") == "|" + "|".join(table.HEADS).replace(" ", "") + "|"
    assert printed.splitlines()[-1] == str(results / "latest.json")


SAMPLES = [
    {FLOOR: 100.0, OWN_FLOOR: 50.0, "ours": 40.0},
    {FLOOR: 10.0, OWN_FLOOR: 10.0, "ours": 5.0},
    {FLOOR: 100.0, OWN_FLOOR: 100.0, "ours": 30.0},
]


def test_ratios_are_medians_of_pairs() -> None:
    row = make_row("W1", "case", SAMPLES, "ours", unit="claims/s")
    assert (row.value, row.floor, row.own_floor) == (30, 100, 50)
    assert (row.ratio, row.own_ratio) == (0.4, 0.5)
    assert (row.target, row.met) == (None, None)


@pytest.mark.parametrize(
    ("target", "text", "met"),
    [
        (at_least(0.4), ">= 0.4 x the floor", True),
        (at_least(0.6, "own_ratio"), ">= 0.6 x the same on our table", False),
        (at_most(30), "<= 30 ms", True),
        (at_most(29), "<= 29 ms", False),
    ],
)
def test_a_target_bounds_the_measure_it_names(target: Any, text: str, met: bool) -> None:
    row = make_row("W1", "case", SAMPLES, "ours", unit="ms", target=target)
    assert (row.target, row.met) == (text, met)


@pytest.mark.parametrize(
    ("ours", "demand", "said", "met"),
    [
        ((100, 116), 8, "tie, 1.08 x (pairs 1.00 to 1.16), 108/s", False),
        ((100, 116), 32, "tie, 1.08 x (pairs 1.00 to 1.16), 108/s", True),
        ((90, 120, 130), 1, "ahead, 1.20 x (pairs 0.90 to 1.30), 120/s", True),
        ((80,), 32, "behind, 0.80 x (pairs 0.80 to 0.80), 80/s", False),
    ],
)
def test_a_lead_is_the_median_of_pairs_and_a_tie_below_a_tenth(
    smallest: Any, ours: tuple[int, ...], demand: int, said: str, met: bool
) -> None:
    samples = [{FLOOR: 300.0, OWN_FLOOR: 200.0, "other": 100.0, FACADE: rate} for rate in ours]
    row = peers.compared("W1", demand, "other", samples)
    assert row.met is met
    assert f"| other | W1 | {demand} | 100 | {said} |" in page.figures([*smallest[0], row.as_dict()])


def test_a_chart_is_drawn_where_there_are_two_sizes(tmp_path: Path) -> None:
    rows: list[Row] = [
        make_row("bulk", case, SAMPLES, "ours", unit="ms", through="ours")
        for case in ("5,000 in", "50,000 in", "50,000 deleted")
    ]
    (path,) = plots.write(rows, tmp_path)
    assert path.name == "bulk_in.svg"
    drawing = ElementTree.parse(path).getroot()
    assert len(drawing.findall("{*}polyline")) == 3
    assert len(drawing.findall("{*}circle")) == 6


def test_the_page_takes_over_the_figures_and_keeps_the_rest(smallest: Any, tmp_path: Path) -> None:
    _, _, results = smallest
    text = tmp_path / "speed.md"
    text.write_text(page.PAGE.read_text())
    page.write(text, results / "latest.json")
    once = text.read_text()
    assert "\n### W2\n" in once
    assert once.count(f"| {THROUGH[FACADE]} | 8 | 1 |") == 1
    page.write(text, results / "latest.json")
    assert text.read_text() == once
    before, _, after = page.PAGE.read_text().partition(page.BEGIN)
    assert once.startswith(before)
    assert once.endswith(after.partition(page.END)[2])
