"""A task module whose import holds the GIL."""

from tests.long.processes.limited_tasks import HANGS

HANGS["gil_asleep"]()
