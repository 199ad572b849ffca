"""Measures the false alarm rate and power of experiments and drift checks.

The baselines are common practice: repeating a t-test as data arrives, and treating a population
stability index (PSI) above 0.1 as drift.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping
from statistics import NormalDist
from typing import Any

import numpy as np
import numpy.typing as npt

from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import Json, build_report, resolve_size
from tondo.serving.monitoring.drift import Histogram, check, chi_square_quantile, psi
from tondo.training.comparison.sequential import (
    SAMPLE_RATIO_ALPHA,
    Floats,
    optimal_mixture,
    p_values,
)

SEED = 17
RUN_COUNT = 10_000
UNITS_PER_ARM, MIN_UNITS = 10_000, 100
"""The number of units per arm, and the number at which testing starts."""
ALPHA, DAYS, EFFECT_SIZE = 0.05, 14, 0.1
ROW_COUNTS, SHIFTS = (100, 200, 1_000, 100_000), (0.0, 0.25, 0.5, 1.0)
_BATCH_SIZE = 100
_BIN_COUNT = 10

Sampler = Callable[[np.random.Generator, tuple[int, int]], Floats]
METRIC_SAMPLERS: Mapping[str, Sampler] = {
    "normal": lambda random, shape: random.normal(size=shape),
    "rate_of_5_percent": lambda random, shape: (random.random(shape) < 0.05).astype(np.float64),
    "revenue_of_10_percent": lambda random, shape: np.where(
        random.random(shape) < 0.1, random.lognormal(3, 1, shape), 0.0
    ),
}


def run(platform: Platform, size: int | None = None) -> Json:
    """Runs ``size`` simulated experiments (default: 10,000)."""
    run_count = resolve_size(size, RUN_COUNT, 100, "experiments")
    rng = np.random.default_rng(SEED)
    alarm_rates = {
        name: false_alarm_rates(rng, draw, run_count) for name, draw in METRIC_SAMPLERS.items()
    }
    max_rates = {
        test: max(rates[test] for rates in alarm_rates.values()) for test in alarm_rates["normal"]
    }
    return build_report(
        "experiments",
        seed=SEED,
        baseline="repeated t-tests; a fixed drift threshold of PSI > 0.1",
        values={
            "runs": run_count,
            "units_per_arm": UNITS_PER_ARM,
            "alpha": ALPHA,
            "false_alarms": alarm_rates,
            "sound_assignments_called_broken": false_mismatch_rates(
                np.random.default_rng(SEED), run_count
            ),
            "units_until_found": _units_to_detect(rng, min(run_count, 500)),
            "drift": [
                measure_drift_detection(rng, run_count, *case)
                for case in itertools.product(SHIFTS, ROW_COUNTS)
            ],
        },
        ratios={"false_alarms": max_rates["always_valid"] / max_rates["t_test_at_every_unit"]},
        packages=("numpy",),
    )


def false_alarm_rates(rng: np.random.Generator, draw: Sampler, run_count: int) -> dict[str, float]:
    """Returns each test's false positive rate on experiments with no effect."""
    alarm_counts = np.zeros(3)
    for start in range(0, run_count, _BATCH_SIZE):
        scores, units = _z_scores(rng, draw, min(_BATCH_SIZE, run_count - start))
        exceeds_threshold = np.abs(scores) > _critical_value()
        is_significant = p_values(scores, units, optimal_mixture(UNITS_PER_ARM, ALPHA)) <= ALPHA
        alarm_counts += [
            alarm_mask.any(axis=1).sum()
            for alarm_mask in (
                is_significant,
                exceeds_threshold,
                exceeds_threshold[:, _daily_indexes(exceeds_threshold)],
            )
        ]
    names = ("always_valid", "t_test_at_every_unit", f"t_test_on_{DAYS}_days")
    return dict(zip(names, (alarm_counts / run_count).round(4).tolist(), strict=True))


def false_mismatch_rates(rng: np.random.Generator, run_count: int) -> dict[str, float]:
    """Returns the fraction of evenly split experiments flagged for sample ratio mismatch."""
    limit, flagged_counts = chi_square_quantile(SAMPLE_RATIO_ALPHA, 1), np.zeros(2)
    units = np.arange(1.0, 2 * UNITS_PER_ARM + 1)
    for start in range(0, run_count, _BATCH_SIZE):
        arm_size = rng.integers(0, 2, (min(_BATCH_SIZE, run_count - start), len(units))).cumsum(
            axis=1
        )
        exceeds_limit = ((2 * arm_size - units) ** 2 / units > limit)[:, 2 * MIN_UNITS - 1 :]
        flagged_counts += [
            alarm_mask.any(axis=1).sum()
            for alarm_mask in (exceeds_limit, exceeds_limit[:, _daily_indexes(exceeds_limit)])
        ]
    names = ("looked_at_every_unit", f"looked_on_{DAYS}_days")
    return dict(zip(names, (flagged_counts / run_count).round(4).tolist(), strict=True))


def measure_drift_detection(
    rng: np.random.Generator, run_count: int, shift: float, rows: int
) -> dict[str, Any]:
    """Measures how often a shift of ``shift`` standard deviations is reported as drift."""
    edges = tuple(NormalDist().inv_cdf(k / _BIN_COUNT) for k in range(1, _BIN_COUNT))
    cdf = [0.0, *(NormalDist(shift).cdf(edge) for edge in edges), 1.0]
    reference_counts = rng.multinomial(rows, [1 / _BIN_COUNT] * _BIN_COUNT, run_count)
    window_counts = rng.multinomial(rows, np.diff(cdf), run_count)
    tondo_hits = psi_hits = 0
    for counts in zip(reference_counts.tolist(), window_counts.tolist(), strict=True):
        reference, window = (Histogram(edges, tuple(count)) for count in counts)
        tondo_hits += bool(check({"x": reference}, {"x": window}).drifted)
        psi_hits += psi(reference, window) > 0.1
    return {
        "shift": shift,
        "rows": rows,
        "drifted": tondo_hits / run_count,
        "psi_above_0.1": psi_hits / run_count,
    }


def _units_to_detect(rng: np.random.Generator, run_count: int) -> dict[str, float]:
    """Returns the median sample size per arm to detect an effect of 0.1 standard deviations.

    The t-test runs once, at a sample size chosen to detect this effect with 80% power.
    """
    scores, units = _z_scores(rng, METRIC_SAMPLERS["normal"], run_count, EFFECT_SIZE)
    is_significant = p_values(scores, units, optimal_mixture(UNITS_PER_ARM, ALPHA)) <= ALPHA
    sizes = np.where(is_significant.any(axis=1), is_significant.argmax(axis=1) + MIN_UNITS, np.inf)
    planned_size = 2 * ((_critical_value() + NormalDist().inv_cdf(0.8)) / EFFECT_SIZE) ** 2
    return {"always_valid": float(np.median(sizes)), "t_test_of_planned_size": round(planned_size)}


def _z_scores(
    rng: np.random.Generator, draw: Sampler, run_count: int, effect: float = 0.0
) -> tuple[Floats, Floats]:
    """Returns the z-score between two arms after each pair of units, once testing starts.

    Also returns the combined sample size at each point.
    """
    count = np.arange(1.0, UNITS_PER_ARM + 1)
    means, variances = [], []
    for shift in (0.0, effect):
        values = draw(rng, (run_count, UNITS_PER_ARM)) + shift
        mean = values.cumsum(axis=1) / count
        mean_squares = (values**2).cumsum(axis=1) / count
        means.append(mean[:, MIN_UNITS - 1 :])
        variances.append(
            (mean_squares - mean**2)[:, MIN_UNITS - 1 :] / (count[MIN_UNITS - 1 :] - 1)
        )
    error = np.sqrt(np.maximum(sum(variances), 1e-300))
    return (means[1] - means[0]) / error, 2 * count[MIN_UNITS - 1 :]


def _daily_indexes(test_results: npt.NDArray[np.bool_]) -> npt.NDArray[np.int64]:
    """Returns one evenly spaced index per day, to simulate checking the results daily."""
    return np.linspace(0, test_results.shape[1] - 1, DAYS).astype(np.int64)


def _critical_value() -> float:
    return NormalDist().inv_cdf(1 - ALPHA / 2)
