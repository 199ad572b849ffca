"""Computes the cost of training runs and predictions from the configured prices."""

from __future__ import annotations

from tondo.app.installation.settings import TrainingSettings
from tondo.app.models.runs.results import PredictionCosts, RunCosts
from tondo.features.system.compute_time import ComputeTime
from tondo.training.gallery import ModelVersion

_SECONDS_PER_HOUR = 3600
_PREDICTIONS_PER_ESTIMATE = 1_000


def compute_cost(compute_time: ComputeTime, prices: TrainingSettings) -> float | None:
    """Returns the cost of compute time, or None if a required price is not set."""
    line_items = (
        (compute_time.cpu, prices.cpu_hour_price),
        (compute_time.gpu, prices.gpu_hour_price),
    )
    if any(seconds and not price for seconds, price in line_items):
        return None
    return _round_significant(
        sum(seconds * price for seconds, price in line_items) / _SECONDS_PER_HOUR
    )


def run_costs(compute_time: ComputeTime, prices: TrainingSettings) -> RunCosts:
    """Returns the compute time and cost to record with a run."""
    return {
        "cpuSeconds": round(compute_time.cpu, 2),
        "gpuSeconds": round(compute_time.gpu, 2),
        "cost": compute_cost(compute_time, prices),
    }


def prediction_costs(version: ModelVersion, prices: TrainingSettings) -> PredictionCosts:
    """Returns the CPU time and cost of 1,000 predictions; empty if not measured."""
    if "row_us" not in version.profile:
        return {}
    seconds = version.profile["row_us"] * _PREDICTIONS_PER_ESTIMATE / 1e6
    cost = compute_cost(ComputeTime(seconds), prices)
    return {
        "predictions": _PREDICTIONS_PER_ESTIMATE,
        "cpuSeconds": _round_significant(seconds),
        "cost": cost,
    }


def _round_significant(number: float) -> float:
    """Rounds to three significant digits."""
    return float(f"{number:.3g}")
