"""Lets the program `celery` find `tenantfair://`. Subcommands such as `status` never set Django up.

The program imports this module at its start, as an entry point of the group `celery.commands`.
"""

from __future__ import annotations

import click
import django
from django.apps import apps
from kombu.transport import TRANSPORT_ALIASES


def _transport() -> str:
    if not apps.loading:
        django.setup()
    return "tenantfair.contrib.celery.transport:Transport"


TRANSPORT_ALIASES.setdefault("tenantfair", _transport)

# An entry point of that group must be a command.
command = click.Command("tenantfair", hidden=True)
