"""Measures the CPU time per row of an exported model, and of XGBoost on ready rows."""

from __future__ import annotations

import gc
import time
from collections.abc import Callable, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np

import tondo
from tondo.examples.bench.blocks.ranking import request

_REQUESTS_BY_SIZE = {1: 300, 500: 3}
MIN_ENTITIES = 2_500
"""Enough for every uncached request to have its own."""


def measure_round(
    file: Path, booster: Any, matrix: Any, entities: int, seed: int
) -> dict[str, float]:
    """Returns µs per row, and ratios to XGBoost, starting with an empty cache."""
    rng, figures = np.random.default_rng(seed), {}
    customers, items = (iter(rng.permutation(entities).tolist()) for _ in range(2))
    with tondo.load(file) as model:
        for size, count in _REQUESTS_BY_SIZE.items():
            first, *keys = [(next(customers), [*islice(items, size)]) for _ in range(count + 1)]
            model.predict_raw(request(*first))
            cases = {"uncached": [request(*each) for each in keys]}
            cases["cached"] = 3 * cases["uncached"]
            if new := size // 10:
                cases["mixed"] = [request(c, [*old[new:], *islice(items, new)]) for c, old in keys]
            times = {
                name: cpu_us_per_call(model.predict_raw, bodies) for name, bodies in cases.items()
            }
            ready = [rng.choice(matrix, size) for _ in range(max(count, 30))]
            baseline = cpu_us_per_call(booster.inplace_predict, ready)
            for name, cpu_us in times.items():
                figures[f"{name}_{size}_us_per_row"] = cpu_us / size
                figures[f"{name}_{size}_vs_xgboost"] = cpu_us / baseline
    return figures


def cpu_us_per_call(call: Callable[[Any], object], inputs: Sequence[Any]) -> float:
    """Calls a function with each input, and returns the mean CPU time in µs."""
    gc.collect()
    gc.freeze()  # as a replica does after loading
    start = time.process_time_ns()
    for each in inputs:
        call(each)
    return (time.process_time_ns() - start) / 1_000 / len(inputs)
