"""Two results are compared as multisets, with a tolerance only for rounding."""

from __future__ import annotations

import math
import random
from collections import Counter
from datetime import datetime
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo.features as f
from tondo.features.derived.leaks.comparison import Difference, Equality, compare_results
from tondo.features.derived.leaks.tolerances import Tolerance, estimate_tolerances, widen_for_noise
from tondo.features.derived.recomputation import RowFiles
from tondo.features.values.dtypes import to_arrow

VALUES: dict[str, list[Any]] = {
    "float": [None, 0.0, 0.1, math.nan, math.inf, -math.inf],
    "list<str>": [None, [], [None], [""], ["a", "b"], ["b", "a"]],
    "list<float>": [None, [], [None], [math.nan], [0.1], [0.1, None]],
    "map<str,float>": [None, [], [("a", 0.1)], [("b", 0.1)], [("a", None)]],
}


def compare(folder: Path, dtype: str, *results: list[Any]) -> Difference:
    source = f.Source("s", table="lake.s", event_time="ts", schema={"ts": datetime, "x": dtype})
    files = []
    for index, values in enumerate(results):
        path = str(folder / f"{index}.parquet")
        times = pa.array([0] * len(values), to_arrow("time"))
        pq.write_table(pa.table({"ts": times, "x": pa.array(values, to_arrow(dtype))}), path)
        files.append(RowFiles(source, (path,)))
    return compare_results(files[0], files[1], Equality(estimate_tolerances(files[0])))


@pytest.mark.sampled
@pytest.mark.parametrize("dtype", VALUES)
def test_differences_equal_those_of_counters(tmp_path: Path, dtype: str) -> None:
    a, b = (random.Random(seed).choices(VALUES[dtype], k=60) for seed in (1, 2))
    first, second = Counter(map(repr, a)), Counter(map(repr, b))
    difference = compare(tmp_path, dtype, a, b)
    assert difference.missing == (first - second).total()
    assert difference.extra == (second - first).total()
    assert difference.columns == ["x"]


def test_noise_may_reorder_float32_vectors_but_a_changed_one_is_found(tmp_path: Path) -> None:
    generator = np.random.default_rng(0)
    vectors = generator.normal(size=(50, 8)).repeat(2, axis=0)
    vectors[:, 0] = 0
    a, b = ((vectors + generator.normal(0, 1e-6, (100, 8))).astype(np.float32) for _ in range(2))
    b[7, 3] += 0.001
    difference = compare(tmp_path, "list<float>", a.tolist(), b.tolist())
    assert (difference.missing, difference.extra) == (1, 1)


@pytest.mark.parametrize(
    ("pairs", "is_noise"),
    [
        pytest.param([(0.0, 3e-9)], True, id="cancellation"),
        pytest.param([(12.34, 12.35)], True, id="rounded"),
        pytest.param([(0.3127, 0.9214)], False, id="random"),
        pytest.param([(1.7e9, 1.7e9 + 2.3)], False, id="clock"),
        pytest.param([(1.5, None)], False, id="null"),
    ],
)
def test_only_rounding_widens_a_tolerance(pairs: list[Any], is_noise: bool) -> None:
    tolerance = Tolerance(relative=0, absolute=0, scale=pairs[0][0])
    assert (widen_for_noise(tolerance, pairs, 100.0, in_all_rows=True) is not None) == is_noise


def test_whole_numbers_do_not_get_the_tolerance_of_float32(tmp_path: Path) -> None:
    assert compare(tmp_path, "float", [1_000_000.0], [1_000_001.0]).missing == 1


def test_a_large_offset_does_not_hide_a_difference(tmp_path: Path) -> None:
    epochs = 1.7e9 + np.arange(50) * 86_400.123
    changed = np.nextafter(epochs, math.inf)
    changed[7] += 0.001
    assert compare(tmp_path, "float", epochs.tolist(), changed.tolist()).missing == 1
