"""The exit codes of a worker."""

from typing import Final

EXIT_DRAINED: Final = 0
EXIT_FORCED: Final = 1
EXIT_UNDRAINED: Final = 75
EXIT_UNFIT: Final = 78
