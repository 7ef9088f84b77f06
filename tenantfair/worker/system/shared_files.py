"""Opens the nameless files that a worker shares with its supervisor and its watchdogs."""

from __future__ import annotations

import os
import tempfile
from contextlib import suppress
from typing import IO, Final

_MEMORY_FOLDER: Final = "/dev/shm"  # noqa: S108 - the file has no name


def open_shared_file() -> IO[bytes]:
    """Return an empty file, in memory if the system can. Raises `ConfigurationError`."""
    if hasattr(os, "memfd_create"):
        with suppress(OSError):  # a sandbox may forbid the call
            return open(os.memfd_create("tenantfair"), "r+b")
    # Python lacks that call on macOS, and where it was built for an old C library.
    with suppress(OSError):
        return tempfile.TemporaryFile(dir=_MEMORY_FOLDER)
    try:
        return tempfile.TemporaryFile()
    except OSError as error:
        from tenantfair.exceptions import ConfigurationError  # noqa: PLC0415 - it imports Django

        raise ConfigurationError(
            f"on this system a worker needs a temporary file; set TMPDIR to a writable folder ({error})"
        ) from error
