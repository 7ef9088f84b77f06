"""A program of `released/programs.py` gives the same result on its own release and today."""

import pickle

import pytest

from tenantfair import runs
from tests.install.sites import running_site
from tests.support.db.domains import scratch_alias

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True)]

RESULTS = {
    "0.4.0": {
        "read_runs_in_a_data_migration": "cancelled",
        "poll_past_the_time_limit": "failed",
        "add_columns_as_tuples": True,
        "cancel_a_celery_task_in_a_test": {"runs": 1, "outcomes": 0},
        "use_a_temporary_folder_with_setproctitle": "completed",
        "report_the_workers_failures": 0,
    },
    "0.5.0": {
        "add_columns_as_lists": True,
        "keep_the_scope_after_a_cancel": "acme",
        "enqueue_after_rotating_the_token": "rotating",
        "keep_a_browser_in_a_thread_local": [1, 1, 1],
        "keep_the_browser_between_other_tasks": [1, 1, 1],
        "give_up_on_a_job_that_has_not_begun": {"state": "failed", "stuck": 0},
        "save_the_same_checkpoint_in_each_attempt": "completed",
        "answer_after_the_wait_has_failed": ["yes"],
    },
    "0.6.0": {
        "start_a_loop_beside_the_browser": [1, "fetched", "notified"],
        "refuse_another_customers_token": None,
        "write_a_mail_about_a_cancel": ["de", "Asia/Tokyo", "/shop/"],
        "clean_up_behind_a_long_job": "cleaned",
        "serve_quiet_tenants_after_two_cancels": "quiet",
    },
}


@pytest.mark.parametrize("release", [*RESULTS, None])
def test_the_programs_give_their_results(tmp_path, release):
    expected = RESULTS.get(release) or {
        name: result for each in RESULTS.values() for name, result in each.items()
    }
    with (
        scratch_alias("tf_programs") as alias,
        running_site("programs", tmp_path / "site", release, default=alias) as call,
    ):
        # 0.5.0 cannot run the data migration before its own.
        call("install", release == "0.5.0")

        assert {name: call(name) for name in expected} == expected


def test_the_records_that_0_6_0_has_cached_still_load(tmp_path):
    with (
        scratch_alias("tf_programs") as alias,
        running_site("programs", tmp_path / "site", "0.6.0", default=alias) as call,
    ):
        call("install", False)
        cached, shown = call("fill_a_cache")

    records = pickle.loads(bytes.fromhex(cached))

    assert list(map(type, records)) == [
        *(runs.RunView, runs.Status, runs.BatchView, runs.Explanation),
        *(runs.BulkResult, runs.PruneResult, runs.RemovalResult, runs.Settlement),
    ]
    later_fields = ", waits_for=None, waiting_sessions=None, lock_holder=None"
    assert repr(records).replace(later_fields, "") == shown
