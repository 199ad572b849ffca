"""Measures Python functions and derived tables.

Each module that defines ``measure(platform, folder, size)`` adds its values and ratios.
"""

from __future__ import annotations

import importlib
import pkgutil
import tempfile
from pathlib import Path

from tondo.app.installation.compose import Platform
from tondo.examples.bench import report
from tondo.examples.bench.registry import BASELINES

ROW_COUNT = 1_000_000


def run(platform: Platform, size: int | None = None) -> report.Json:
    """Runs every part with ``size`` rows. Raises BadInput for fewer than 1,000."""
    rows = report.resolve_size(size, ROW_COUNT, 1_000, "rows")
    values: report.Json = {"rows": rows}
    ratios: dict[str, float | None] = {}
    for module in pkgutil.iter_modules(__path__, f"{__name__}."):
        measure = getattr(importlib.import_module(module.name), "measure", None)
        if measure is not None and measure is not report.measure:
            with tempfile.TemporaryDirectory(prefix="tondo-bench-") as folder:
                part_values, part_ratios = measure(platform, Path(folder), rows)
            values |= part_values
            ratios |= part_ratios
    return report.build_report(
        "code",
        seed=0,
        baseline=BASELINES["code"],
        values=values,
        ratios=ratios,
        packages=("numpy", "pyarrow"),
    )
