"""The command lines, environments and folders with which a worker's command starts further processes.

Paths are resolved once, so that all processes run one release even after a symbolic link is switched.
"""

from __future__ import annotations

import os
import re
import sys
import tempfile
import time
from contextlib import suppress
from functools import cache
from pathlib import Path

import psutil

from tenantfair.worker.system.spawning import Program

_resolved = cache(os.path.realpath)


def is_own_command_line() -> bool:
    """Return whether running this process's command line again starts the worker and nothing else."""
    return "tenantfair_worker" in sys.argv[1:] and "tenantfair_worker" in sys.orig_argv


def is_debugged() -> bool:
    """Return whether this process runs under a debugger. PyCharm and debugpy both use pydevd."""
    monitoring = getattr(sys, "monitoring", None)
    has_tool = monitoring is not None and monitoring.get_tool(monitoring.DEBUGGER_ID) is not None
    return has_tool or "pydevd" in sys.modules or sys.orig_argv[1:3] == ["-m", "pdb"]


def command_line() -> list[str]:
    """Return the command line of this process, with the interpreter's options."""
    arguments, script = sys.orig_argv[1:], _script()
    if sys.argv[0] in arguments and Path(script).name == Path(sys.argv[0]).name:
        arguments[arguments.index(sys.argv[0])] = _in_resolved_folder(script)
    return [_in_resolved_folder(sys.executable), *arguments]


def given_folder() -> str | None:
    """Return the folder in which this process was started, if it is known to have left it.

    Python puts that folder in front of a relative script's path, and of `sys.path` with `-m`. `PWD`
    proves nothing, because process managers change the folder without it.
    """
    with suppress(OSError):  # a folder has been deleted
        folder, script, typed = os.getcwd(), _script(), os.sep + sys.argv[0]
        if sys.argv[0] in sys.orig_argv and script.endswith(typed):
            folder = script.removesuffix(typed) or os.sep
        elif "-m" in sys.orig_argv and not sys.flags.safe_path and folder not in sys.path:
            folder = sys.path[0]
        if os.path.isdir(folder) and not os.path.samefile(folder, os.curdir):
            return folder
    return None


def given_environment() -> dict[str, str]:
    """Return the environment in which this process was started. Only Linux remembers it."""
    environment = _original_environment() or dict(os.environ)
    paths = environment["PYTHONPATH"].split(os.pathsep) if environment.get("PYTHONPATH") else []
    # Releases of `opentelemetry-instrument` before mid-2026 take their hook off PYTHONPATH once it has run.
    hook = os.path.dirname(getattr(sys.modules.get("sitecustomize"), "__file__", None) or "")
    if hook.endswith("/opentelemetry/instrumentation/auto_instrumentation") and hook not in paths:
        paths.insert(0, hook)
    if paths:
        folder = given_folder() or os.curdir
        environment["PYTHONPATH"] = os.pathsep.join(_resolved(os.path.join(folder, each)) for each in paths)
    return environment


def passes_on_temporary_path() -> bool:
    """Return whether `given_environment()` names a temporary file or folder that this process has made.

    The project's clean-up would delete it, and settings that find their variable set make no other.
    """
    if _original_environment():
        return False
    try:
        pattern = re.escape(tempfile.gettempdir()) + r"/[\w.-]+"
    except OSError:  # no folder is writable
        return False
    for path in re.findall(pattern, " ".join(os.environ.values())):
        with suppress(OSError):
            status = os.stat(path)
            # `tempfile` gives nobody else any access.
            if not status.st_mode & 0o077 and status.st_ctime >= _started_at():
                return True
    return False


def without_project(module: str) -> Program:
    """Return the program that calls `main()` of our `module`, and loads no start-up hook."""
    paths = map(_resolved, [*sys.path, str(Path(__file__).parents[3])])
    command = [_in_resolved_folder(sys.executable), "-SPc", f"from {module} import main; main()"]
    return Program(command, os.environ | {"PYTHONPATH": os.pathsep.join(paths)})


def _original_environment() -> dict[str, str] | None:
    # Not psutil's `environ()`, which turns the carriage returns in a value into line feeds.
    with suppress(OSError):
        entries = os.fsdecode(Path("/proc/self/environ").read_bytes()).removesuffix("\0").split("\0")
        # setproctitle overwrites this memory with its padding.
        if all("=" in entry[1:] for entry in entries):
            return dict(entry.split("=", 1) for entry in reversed(entries))
    return None


def _started_at() -> float:
    started = psutil.Process().create_time()
    if sys.platform == "linux":  # psutil counts from the boot, whose time Linux rounds down to a second
        started += time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) - psutil.boot_time()
    return started


def _script() -> str:
    return getattr(sys.modules["__main__"], "__file__", None) or ""


def _in_resolved_folder(path: str) -> str:
    # Not the file itself: the interpreter of a virtual environment is a link that leads out of it.
    return os.path.join(_resolved(os.path.dirname(path)), os.path.basename(path))
