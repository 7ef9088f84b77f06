"""Result rows, their verdicts, and the table."""

import os
import platform
import re
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path
from statistics import median

from tabulate import tabulate


@dataclass
class Row:
    """One result. The target applies to `figure`; a row without a figure was not run."""

    what: str
    figure: float | None = None
    measured: str = ""
    baseline: str = ""
    at_most: float | None = None
    at_least: float | None = None

    @property
    def verdict(self):
        if self.figure is None:
            return "not run"
        if self.at_most is not None:
            return f"≤ {self.at_most:g}: {'met' if self.figure <= self.at_most else '**missed**'}"
        if self.at_least is not None:
            return f"≥ {self.at_least:g}: {'met' if self.figure >= self.at_least else '**missed**'}"
        return ""


def ratio(what, samples, name, baseline, unit="ms", **target):
    """Return a row with the median of the ratios within each round."""
    figure = median(ours / theirs for ours, theirs in zip(samples, baseline, strict=True))
    measured, other = (f"{_number(median(side))} {unit}" for side in (samples, baseline))
    return Row(what, figure, measured, f"{name}: {other}", **target)


def table(rows):
    cells = [
        (name, row.what, row.measured, row.baseline, _number(row.figure), row.verdict) for name, row in rows
    ]
    headers = ["workload", "what", "measured", "compared with", "result", "target"]
    # Without the padding, a changed figure changes one line of the page.
    return re.sub(r"(?<= ) +|(?<=---)-+", "", tabulate(cells, headers, "github", disable_numparse=True))


def describe(bench):
    """Return the line that says what the figures were measured with."""
    info = Path("/proc/cpuinfo")
    model = re.search(r"model name\s*: (.*)", info.read_text()) if info.exists() else None
    line = (
        f"{os.cpu_count()} cores ({model[1] if model else platform.machine()}), "
        f"PostgreSQL {bench.server.version}, Python {platform.python_version()}, Django {version('django')}."
    )
    return line if bench.scale == 1 else f"{line} **Scaled to {bench.scale:g}: a trial, not a result.**"


def _number(value):
    if value is None:
        return ""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
