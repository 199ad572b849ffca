"""Measures nightly scoring and partitioned models against the work that they cannot avoid."""

from __future__ import annotations

import tempfile
from pathlib import Path

from tondo.app.installation.compose import Platform
from tondo.examples.bench.nightly import partitions, scoring
from tondo.examples.bench.nightly.stores import SEED
from tondo.examples.bench.registry import BASELINES
from tondo.examples.bench.report import Json, build_report, resolve_size

ROW_COUNT = 10_000_000
_NIGHTS, _PARTITIONS, _NIGHTLY_ROWS = 365, 500, 5_000


def run(platform: Platform, size: int | None = None) -> Json:
    """Scores ``size`` rows. With fewer rows, there are also fewer nights and partitions."""
    rows = resolve_size(size, ROW_COUNT, 100_000, "rows")
    share = min(1, rows / ROW_COUNT)
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        results = [
            scoring.measure_table(folder, rows),
            scoring.measure_nights(folder, round(_NIGHTS * share), _NIGHTLY_ROWS),
            partitions.measure(folder, round(_PARTITIONS * share)),
        ]
    return build_report(
        "nightly",
        seed=SEED,
        baseline=BASELINES["nightly"],
        values={name: each for values, _ in results for name, each in values.items()},
        ratios={name: each for _, ratios in results for name, each in ratios.items()},
        packages=("xgboost",),
    )
