"""The exit codes of a worker."""

from typing import Final

EXIT_DRAINED: Final = 0
EXIT_FORCED: Final = 1
# Python's own if the script is gone, as when an old release has been deleted. A supervisor then ends.
EXIT_NO_SCRIPT: Final = 2
EXIT_UNDRAINED: Final = 75
EXIT_UNFIT: Final = 78
