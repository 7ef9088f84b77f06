"""A `manage.py` that makes a folder for its tasks unless it is given one, and prints its failures."""

import os
import tempfile

from django.core.management import execute_from_command_line

if title := os.environ["SITE_TITLE"]:
    from setproctitle import setproctitle

    setproctitle(title)
if "SITE_SCRATCH" not in os.environ:
    scratch = tempfile.TemporaryDirectory()
    os.environ["SITE_SCRATCH"] = scratch.name

import programs  # noqa: F401 - it has the settings

try:
    execute_from_command_line()
except SystemExit as error:
    if error.code:
        print("the command has failed")
    raise
