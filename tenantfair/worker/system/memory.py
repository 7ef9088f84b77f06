"""Measures the memory of this process."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import psutil

# Python takes memory from the system in pieces of up to 1 MiB.
_MARGIN_BYTES: Final = 2 << 20


def resident_bytes() -> int:
    return psutil.Process().memory_info().rss


def has_run_out() -> bool:
    """Return whether the process has ever used up its address space, as `ulimit -v` limits it on Linux.

    Any thread may then have met a `MemoryError`, and one that starts another can hang without a sign.
    """
    import resource  # noqa: PLC0415 - POSIX only

    limit, _ = resource.getrlimit(resource.RLIMIT_AS)
    if limit == resource.RLIM_INFINITY or not (status := Path("/proc/self/status")).exists():
        return False
    # psutil knows only the present size, which has fallen again by the time that anyone looks.
    peak = re.search(rb"VmPeak:\s*(\d+) kB", status.read_bytes())
    return peak is not None and int(peak[1]) * 1024 > limit - _MARGIN_BYTES
