"""The parts of the serving benchmark, small: on two real replicas their figures are all there."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import psutil
import pytest

from tondo.examples.bench.replica_load import measure_flood, run_two_tiers
from tondo.examples.bench.rows import infer_targets, measure_formats, predict_targets
from tondo.examples.bench.serving import measure_sustained_load
from tondo.examples.bench.synthetic_features import flights_plan, request_rows
from tondo.training.package import matrix_columns

REQUESTS = 4_000
"""The twentieth of them that measures the cost takes more than the 10 ms the kernel counts in."""


@pytest.mark.release
def test_the_parts_of_the_benchmark_have_figures(tmp_path: Path) -> None:
    """Latency, cost, rows in every form, and a flood: all was answered but the flood."""
    with run_two_tiers(tmp_path, 100) as tiers:
        replicas = psutil.Process().children(recursive=True)
        held = measure_sustained_load(tiers.first, {"replicas": replicas, "haproxy": []}, REQUESTS)
        assert (held["open_loop_requests"], held["open_loop_errors"]) == (REQUESTS, 0)
        assert held["open_loop_p99_ms"] >= held["open_loop_p95_ms"] > 0
        assert held["cpu_us_per_prediction"] == held["replicas_cpu_us_per_prediction"] > 0

        url, plan = tiers.first.url, flights_plan()
        columns = [column.name for column in matrix_columns(plan)]
        infer = url.replace("/v1/", "/v2/").replace("/predict", "/infer")
        requests = [{"entities": row} for row in request_rows(plan, 10)]
        targets = infer_targets(infer, "", columns, np.full((3, len(columns)), np.nan, np.float32))
        rows = measure_formats(targets | predict_targets(url, "", requests), replicas, 5)
        assert rows.pop("rows_errors") == 0
        assert (len(rows), min(rows.values()) > 0) == (5, True)

        found = measure_flood(tiers, 50)
        assert (found["tier1_errors"], found["tier1_requests"] > 0) == (0, True)
        assert found["flood_batches_per_s"] > found["flood_batches_possible_per_s"] > 0
