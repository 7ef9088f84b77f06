"""Measures the memory of this process."""

from __future__ import annotations

import mmap
import sys
from pathlib import Path


def resident_bytes() -> int:
    """Return the resident set size; its peak so far on systems without Linux's /proc."""
    try:
        return int(Path("/proc/self/statm").read_text(encoding="ascii").split()[1]) * mmap.PAGESIZE
    except OSError:
        import resource  # noqa: PLC0415 - POSIX only

        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
