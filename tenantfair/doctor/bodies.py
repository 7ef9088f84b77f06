"""Compares the installed functions with those that this version ships."""

from __future__ import annotations

from collections.abc import Iterator

from tenantfair import schema
from tenantfair.sql import manifest


def changed_functions(alias: str) -> Iterator[str]:
    """Yield the names of installed functions whose body is not the shipped one."""
    installed = schema.function_sources(alias)
    for name, function in sorted(manifest.functions().items()):
        if name in installed and installed[name] != function.body:
            yield name
