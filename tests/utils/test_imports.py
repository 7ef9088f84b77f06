"""The helper processes stay small, because they import neither Django nor the database's driver."""

import subprocess
import sys

import pytest


@pytest.mark.parametrize("module", ["supervision.supervisor", "system.watchdog_process"])
def test_a_helper_process_imports_neither_django_nor_the_driver(module):
    probe = f"import sys, tenantfair.worker.{module}; print(*sys.modules)"
    imported = subprocess.check_output([sys.executable, "-c", probe], text=True).split()

    assert f"tenantfair.worker.{module}" in imported
    assert not {"django", "psycopg"} & set(imported)
