"""The tasks of `memory`, which need about 100 MB for a moment.

Their adapters have `enqueue_large(kind, runs)`, for a task that calls `run(kind)`.
"""

import re
import time
from pathlib import Path

import numpy as np
from django.db import connection
from lxml import etree
from PIL import Image

from tests.benchmarks.adapters import record

_kept = {}


def small():
    time.sleep(0.05)  # the workload: these tasks overlap, so that every thread runs one


def rows():
    with connection.cursor() as cursor:
        cursor.execute("SELECT n, repeat('x', 2000) FROM generate_series(1, 25000) AS n")
        _kept["row"] = cursor.fetchall()[-1]


def photo():
    Image.new("RGB", (4000, 3000), "teal").rotate(90, expand=True).thumbnail((400, 400))


def arrays():
    parts = [np.full(1_500_000, float(number)) for number in range(8)]
    sum(np.sqrt(part).sum() for part in parts)


def download():
    b"".join([bytes([number % 256]) * 65_536 for number in range(450)])


def xml():
    etree.fromstring(b"<rows>" + b'<row id="1"><name>customer</name></row>' * 150_000 + b"</rows>")


def run(kind):
    """Do the work of one task, and log its end."""
    globals()[kind]()
    record(0)


def need(kind):
    """Return the megabytes by which the work makes this process grow at most."""
    connection.ensure_connection()
    Path("/proc/self/clear_refs").write_text("5")  # resets the peak
    before = _peak()
    globals()[kind]()
    return _peak() - before


def _peak():
    return int(re.search(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[1]) * 1024 / 1e6
