"""One other product, by its module. Its methods run in a client of the Python that has its package."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from typing import Any
from urllib.parse import urlsplit


@dataclass(frozen=True, slots=True)
class Peer:
    """`demands` are those of W1; in W2 it is asked for eight, or for one if it takes no more."""

    name: str
    module: str
    demands: Sequence[int] = (1, 8, 32)
    options: Mapping[str, Any] = field(default_factory=dict)

    def demands_of(self, workload: str) -> Sequence[int]:
        return self.demands if workload == "W1" else (min(8, max(self.demands)),)

    def seeder(self, url: str, groups: Sequence[tuple[str, int]]) -> Callable[[], None]:
        module = import_module(self.module)
        module.setup(_theirs(url))
        return lambda: module.seed(_theirs(url), groups, **self.options)

    def claimer(self, url: str, demand: int) -> Any:
        return import_module(self.module).claimer(_theirs(url), demand, **self.options)


def _theirs(url: str) -> str:
    """Return the URL with its port among the parameters, where the modules and their drivers look for it."""
    parts = urlsplit(url)
    return parts._replace(netloc=f"{parts.username}@", query=f"{parts.query}&port={parts.port}").geturl()
