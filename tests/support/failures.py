"""Pytest plugin that shows the logs of a failed test's processes, and releases the locks that it left."""

import os
from contextlib import suppress

import psycopg
import pytest

_MOST_LINES = 150
_BEGAN = pytest.StashKey[float]()
_END_TRANSACTIONS = """
    SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE datname = current_database() AND backend_type = 'client backend' AND xact_start IS NOT NULL
        AND pid <> pg_backend_pid() AND pid <> ALL (%s::integer[])
"""


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    began = item.stash.setdefault(_BEGAN, call.start)
    if report.failed:
        report.sections += _logs(item.config._tmp_path_factory.getbasetemp(), since=began)
        _end_other_transactions()
    return report


def _logs(folder, since):
    for path in sorted(folder.rglob("*.log")):
        with suppress(OSError):
            # A file's time comes from a coarser clock.
            if path.stat().st_mtime > since - 0.1:
                lines = path.read_text(errors="replace").splitlines()
                yield f"{path.relative_to(folder)}", "\n".join(lines[-_MOST_LINES:])


def _end_other_transactions():
    """End the transactions of the test's threads and processes, for whose locks the clean-up would wait."""
    from django.db import connection, connections

    if not (database := connection.settings_dict["NAME"]).startswith("test_"):
        return
    sessions = [each.connection for each in connections.all(initialized_only=True)]
    own = [
        each.info.backend_pid for each in sessions if isinstance(each, psycopg.Connection) and not each.closed
    ]
    with (
        suppress(psycopg.Error),
        psycopg.connect(os.environ["DATABASE_URL"], dbname=database, connect_timeout=10) as server,
    ):
        server.execute(_END_TRANSACTIONS, [own])
