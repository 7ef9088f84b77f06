"""The benchmark runs and judges correctly. No test depends on how long anything takes."""

import json
import xml.etree.ElementTree as ET
from pathlib import Path

import pytest

from example_project.demo.replay import swf
from tests.benchmarks import chart, computing, fairness, harness, logs, short_runs, wide, workers, workloads
from tests.benchmarks.__main__ import main
from tests.benchmarks.fleet import idle_workers
from tests.benchmarks.report import Row, ratio
from tests.support.releases import LAST_RELEASE


@pytest.mark.parametrize(
    ("row", "verdict"),
    [
        (Row("", 1.5, at_most=1.5), "≤ 1.5: met"),
        (Row("", 1.501, at_most=1.5), "≤ 1.5: **missed**"),
        (Row("", 0.8, at_least=0.8), "≥ 0.8: met"),
        (Row("", 0.799, at_least=0.8), "≥ 0.8: **missed**"),
        (Row("", 9), ""),
        (Row("", at_most=1), "not run"),
    ],
)
def test_a_row_is_judged_by_its_target(row, verdict):
    assert row.verdict == verdict


def test_a_ratio_pairs_the_samples_of_each_round():
    assert ratio("", [2, 20, 3], "other", [1, 10, 30]).figure == 2


def test_sides_alternate_and_the_warm_up_is_dropped():
    clock = iter(range(6)).__next__
    assert harness.WorkloadEnvironment(None, None, 1).alternate(clock, clock, rounds=2) == [[3, 4], [2, 5]]


def test_small_workloads_print_their_rows(capsys, monkeypatch, tmp_path):
    monkeypatch.setattr(harness, "PEERS_PYTHON", tmp_path / "missing")
    monkeypatch.setattr(workloads, "CALLS", 2)
    names = ["capped", "options", "worker", "size", "crash", "cancel", "isolation", "batch", "shapes"]

    main(["--scale=0.005", *(f"--only={name}" for name in names)])

    printed = capsys.readouterr().out
    lines = [line for line in printed.splitlines() if line.startswith("| ")][1:]
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]
    assert "a trial, not a result" in printed
    assert list(dict.fromkeys(row[0] for row in rows)) == names
    assert rows[-1][-1] == "not run"
    if "git history" in printed:
        pytest.skip("the last release is not in the git history")
    assert rows[0][1] == "first grant behind 50 capped tenants, calls"
    assert rows[0][-1] == "≤ 2: met"
    judged_by_the_release = {row[0] for row in rows if row[3].startswith(f"{LAST_RELEASE}: ") and row[-1]}
    assert judged_by_the_release == set(names[:-2])


def test_coroutines_are_measured_with_their_threads_and_connections():
    with harness.start(0.01) as bench, bench.scope():
        rate, threads, connections = workers.measure_naps(bench, bench.ours(EVENT_LOOP=True), 12_000)

    assert (rate > 0, 0 < threads <= 20, 0 < connections <= 10) == (True, True, True)


def test_the_quick_start_is_measured_with_the_readmes_settings_alone():
    with harness.start(0.005) as bench, bench.scope():
        chosen = bench.quick_start().chosen_settings()
        assert f"TENANTFAIR = {json.dumps(chosen['TENANTFAIR'])}" in (harness.ROOT / "README.md").read_text()
        database, kept = chosen["DATABASES"]["default"], ("CONN_MAX_AGE", "CONN_HEALTH_CHECKS")
        assert set(database) == {"ENGINE", "NAME", "USER", "HOST", *kept}
        for key in kept:
            assert f'"{key}": {database[key]}' in (harness.ROOT / "README.md").read_text()
        try:
            rows = list(workloads.defaults(bench))
        except harness.NotRun as reason:
            pytest.skip(str(reason))

    assert [(row.figure > 0, row.at_least) for row in rows] == [(True, 0.97), (True, 0.97)]


def test_short_runs_are_measured_also_across_a_delay(monkeypatch):
    monkeypatch.setattr(short_runs, "FLOODS", [short_runs.TEN_QUERIES, short_runs.FLOODS[4]])
    with harness.start(0.005) as bench, bench.scope():
        try:
            rates = list(short_runs.rates(bench, delay=short_runs.DELAY_SECONDS))
            starts, neighbours = list(short_runs.starts(bench)), list(short_runs.neighbours(bench))
        except harness.NotRun as reason:
            pytest.skip(str(reason))

    assert [row.at_least for row in rates if row.figure > 0] == [1.2, 1.2, 0.97]
    assert [row.at_most for row in starts] == [1] * 4
    assert [row.at_most or row.at_least for row in neighbours] == [1] * 4


def test_the_figures_of_the_manual_are_measured():
    with harness.start(0.005) as bench:
        assert [row.figure > 0 for row in workloads.figures(bench)] == [True] * 19


def test_a_fleet_and_a_request_are_measured_with_their_targets():
    with harness.start(0.005) as bench, bench.scope():
        try:
            fleet = list(idle_workers(bench))
            rows = [*workloads.connections(bench), *workloads.request(bench)]
        except harness.NotRun as reason:
            pytest.skip(str(reason))

    assert [row.figure > 0 for row in fleet] == [True] * 4
    assert [(row.figure > 0, row.at_most) for row in rows] == [(True, 4), (True, 1 + workloads.NOISE)]


def test_quiet_runs_are_measured_beside_floods_and_on_an_idle_worker():
    with harness.start(0.05) as bench, bench.scope():
        row = fairness.beside_idle(bench, bench.quick_start())

    assert (row.figure > 0, row.at_most) == (True, 3)


def test_a_quiet_task_is_measured_beside_a_flood_that_computes():
    with harness.start(0.05) as bench:
        assert min(computing.measure(bench, bench.quick_start, (8, "--drain-timeout=0"), 1)) > 0


def test_mails_are_measured_beside_a_wide_flood():
    with harness.start(0.15) as bench:
        idle, waits = wide.measure(bench, wide.TWO_COMMANDS, 50)
    assert (len(idle), len(waits), min(*idle, *waits) > 0) == (2, 2, True)


def test_turns_are_measured_with_their_targets():
    with harness.start(0.005) as bench, bench.scope():
        rows = [(row.figure > 0, row.at_most, row.at_least) for row in wide.turns(bench)]

    assert rows == [(True, 1, None), (True, None, 0.8), (True, None, 0.8)]


def test_a_part_of_a_log_has_jobs_of_a_second_at_the_given_load():
    log = swf.Log([swf.Job(100 * n, None, run, f"u{n}") for n, run in enumerate([5, 0, 10, 30, 7])])

    assert logs.schedule(log, 1, 2, 0.5) == [(0, "u2", 0.5), (pytest.approx(0.2), "u3", 1.5)]
    with pytest.raises(harness.NotRun, match="needs a log with 5 jobs"):
        logs.schedule(log, 1, 4, 0.5)


def test_a_missing_log_is_named(monkeypatch, tmp_path):
    monkeypatch.setenv(logs.FOLDER_VARIABLE, str(tmp_path))
    (tmp_path / logs.NASA.file).touch()

    with pytest.raises(harness.NotRun, match=f"needs {logs.GENTD.file} in the folder that TENANTFAIR_LOGS"):
        next(logs.compare(None, logs.LIGHT))


def test_a_log_is_measured_beside_fifo(monkeypatch):
    monkeypatch.setenv(logs.FOLDER_VARIABLE, str(harness.ROOT / "example_project/demo/data"))
    case = logs.Case(logs.Part("synthetic", "synthetic.swf", 0, 30), 0.8, 2.5, 1)
    with harness.start(1) as bench, bench.scope():
        rows = [(row.figure > 0, row.at_most) for row in logs.compare(bench, [case])]

    assert rows == [(True, 2.5), (True, 1)]


def test_the_chart_draws_bars_to_scale():
    svg = ET.fromstring(chart.bars("a < b", ["ours", "theirs"], {"wait": [0.5, 2]}))

    assert [bar.get("width") for bar in svg.findall("{*}rect[@x]")] == ["40", "160"]
    assert {"a < b", "500 ms", "2.0 s"} <= set(svg.itertext())


def test_each_side_runs_its_own_code():
    with harness.start(1) as bench, bench.scope():
        try:
            paths = [Path(client.package_path()) for client in bench.both()]
        except harness.NotRun as reason:
            pytest.skip(str(reason))

    released = bench.folder / f"release_{LAST_RELEASE.replace('.', '_')}"
    assert paths == [harness.ROOT / "tenantfair", released / "tenantfair"]


def test_an_idle_worker_is_counted():
    with harness.start(0.05) as bench, bench.scope():
        try:
            connections, threads, _ = workers.measure_idle(bench, bench.ours())
        except harness.NotRun as reason:
            pytest.skip(str(reason))

        assert min(connections, threads, workers._logged_statements(bench)) > 0
