"""Rewrites a package as earlier releases wrote it, so that a rebuild has their digest."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import orjson

from tondo.features.values.distinct import sorted_distinct
from tondo.training.dataset import Dataset
from tondo.training.package import Package, load_package
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import input_values, string_output_categories
from tondo.training.package.digest import tree_digest
from tondo.training.package.map_inputs import (
    with_maps_as_lists,
)
from tondo.training.package.own_code.archive import with_metadata
from tondo.training.package.package import BASELINE_FILE
from tondo.training.package.runtimes import FILES


def without_rounding_check(package: Package) -> Package:
    """Rewrites a custom model as it was before it refused integers that it would round."""
    if package.manifest.framework != "python":
        return package
    archive = package.path / FILES["python"]
    archive.write_bytes(with_metadata(archive.read_bytes(), refuses_rounding=...))
    return _reload_package(package.path)


def with_legacy_baseline(package: Package, dataset: Dataset) -> Package:
    """Rewrites a new package's baselines as they were before they had limits."""
    parts = [_reload_package(package.path / part) for part in package.parts]
    for member in (package, *parts):
        (member.path / BASELINE_FILE).write_bytes(orjson.dumps(_build_baseline(member, dataset)))
    return _reload_package(package.path)


def _reload_package(path: Path) -> Package:
    return load_package(path, tree_digest(path))


def _build_baseline(package: Package, dataset: Dataset) -> dict[str, Any]:
    baseline, text_columns = package.baseline(), string_output_categories(package.manifest.columns)
    features = {}
    train_rows = with_maps_as_lists(package.plan, package.manifest.columns, dataset.train.table)
    for name in baseline.features:
        values = input_values(train_rows, name, text_columns.get(name))
        features[name] = _build_histogram(values, is_text=name in text_columns)
    rows, histogram = dataset.for_package(package).validate, next(iter(baseline.scores.values()))
    covers_all = sum(histogram.counts) + histogram.missing == len(rows.label)
    matrix = rows.matrix if covers_all else rows.matrix[rows.label >= 0]  # of known classes
    series = package.manifest.answer.series(package.open_runtime().predict(matrix))
    scores = {name: _build_histogram(values, is_text=False) for name, values in series.items()}
    return {"features": features, **({"score": scores[""]} if "" in scores else {"scores": scores})}


def _build_histogram(values: Floats, *, is_text: bool) -> dict[str, Any]:
    valid_values, edges = values[~np.isnan(values)].astype(np.float64), np.empty(0)
    if valid_values.size and is_text:
        fractions = np.bincount(valid_values.astype(np.int64)) / valid_values.size
        edges = np.arange(min(int((fractions >= 0.01).sum()), len(fractions) - 1), dtype=np.float64)
    elif valid_values.size:
        deciles = sorted_distinct(
            np.quantile(valid_values, np.arange(1, 10) / 10, method="inverted_cdf")
        )
        edges = deciles[deciles < valid_values.max()]
    counts = np.bincount(np.searchsorted(edges, valid_values), minlength=len(edges) + 1)
    missing_count = len(values) - len(valid_values)
    return {"edges": edges.tolist(), "counts": counts.tolist(), "missing": missing_count}
