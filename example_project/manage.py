#!/usr/bin/env python
"""The example's command line: `python example_project/manage.py <command>`.

Run it with the Python of `.venv`, or after `pip install --editable .`. It uses the database that DATABASE_URL
names. Without one it starts a private PostgreSQL for the command, and keeps the data in `.postgres`.
"""

import os
import sys
from pathlib import Path

from django.core.management import execute_from_command_line

from example_project.devserver.database import use_lasting_database
from example_project.devserver.postgres import PostgresError

ROOT = Path(__file__).resolve().parent.parent


def main() -> None:
    """Run one command."""
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "example_project.settings")
    try:
        use_lasting_database(ROOT / ".postgres")
    except PostgresError as error:
        sys.exit(f"{error}\nDATABASE_URL may name another PostgreSQL.")
    execute_from_command_line(sys.argv)


if __name__ == "__main__":
    main()
