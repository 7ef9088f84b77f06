"""A failed test shows its workers' logs, and cannot hang a later one."""

import os
import subprocess
import sys

import pytest

from tests.support.releases import ROOT

pytestmark = pytest.mark.slow

SAMPLE = """
import pytest
from tenantfair.models import Run
from tests.support.db.rows import connect

pytestmark = pytest.mark.django_db(transaction=True)
LEFT = []

def test_first(tmp_path):
    (tmp_path / "worker-0.log").write_text("last words".upper())
    LEFT.append(connect())
    LEFT[0].execute("BEGIN; LOCK tenantfair_run")
    assert False

def test_second():
    assert not Run.objects.exists()
    LEFT[0].close()
"""


def test_a_failure_that_leaves_a_lock_shows_the_log_and_lets_the_next_test_pass(tmp_path):
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    command = [sys.executable, "-m", "pytest", "-c", ROOT / "pyproject.toml", tmp_path]
    environment = os.environ | {"DATABASE_URL": ""}

    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300, check=False)

    assert "LAST WORDS" in done.stdout
    assert "1 failed, 1 passed" in done.stdout
