"""The products' mail backend."""

import os

from django.core.mail.backends import filebased


class EmailBackend(filebased.EmailBackend):
    """Gives each process its own files. Django names them by an address, which all forks share."""

    def _get_filename(self):
        return f"{super()._get_filename()}.{os.getpid()}"
