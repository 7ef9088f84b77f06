"""Measures the memory of this process."""

from __future__ import annotations

import mmap
import re
import sys
from pathlib import Path
from typing import Final

# Python takes memory from the system in pieces of up to 1 MiB.
_MARGIN_BYTES: Final = 2 << 20


def resident_bytes() -> int:
    """Return the resident set size; its peak so far on systems without Linux's /proc."""
    try:
        return int(Path("/proc/self/statm").read_text(encoding="ascii").split()[1]) * mmap.PAGESIZE
    except OSError:
        import resource  # noqa: PLC0415 - POSIX only

        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def has_run_out() -> bool:
    """Return whether the process has ever used up its address space, as `ulimit -v` limits it on Linux.

    Any thread may then have met a `MemoryError`, and one that starts another can hang without a sign.
    """
    import resource  # noqa: PLC0415 - POSIX only

    limit, _ = resource.getrlimit(resource.RLIMIT_AS)
    if limit == resource.RLIM_INFINITY or not (status := Path("/proc/self/status")).exists():
        return False
    peak = re.search(rb"VmPeak:\s*(\d+) kB", status.read_bytes())
    return peak is not None and int(peak[1]) * 1024 > limit - _MARGIN_BYTES
