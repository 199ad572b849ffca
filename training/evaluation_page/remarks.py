"""Detects signs that an evaluation overstates the model's performance in production."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.findings import Finding
from tondo.features.reading.names import is_named_like_an_id
from tondo.features.values.distinct import sorted_distinct
from tondo.training.canvas import CanvasModel
from tondo.training.checks.leaks import LEAK_THRESHOLD, describe_leak
from tondo.training.checks.precision import label_precision_warning, precision_loss_warning
from tondo.training.checks.target_remarks import noisy_metric_remarks
from tondo.training.dataset import Dataset, Split
from tondo.training.head_start import result_of
from tondo.training.package import Package
from tondo.training.package.arrays import Matrix
from tondo.training.package.baseline import text_codes
from tondo.training.package.columns import MatrixColumn, compute_column, output_types
from tondo.training.package.contributions import column_slices, feature_names
from tondo.training.package.own_code.main import NUMBER
from tondo.training.package.own_code.values import column_kinds, drift_encoder
from tondo.training.trainers.modules.spec import LENGTH_SUFFIX

_SAMPLE_ROWS = 5_000
_MIN_TEST_ROWS = 200
_NEAR_PERFECT_SCORE = 0.995


def evaluation_warnings(model: CanvasModel, dataset: Dataset, package: Package) -> list[Finding]:
    """Returns warnings about suspicious features, periods and labels."""
    return [
        *result_of(feature_warnings, dataset, package, model.offset),
        *_overlap_warnings(model, dataset),
        *_label_warnings(dataset),
    ]


def feature_warnings(dataset: Dataset, package: Package, offset: str) -> list[Finding]:
    """Returns warnings about inputs that are constant, lose precision or may leak the label."""
    return [*_feature_warnings(dataset, package, offset.replace("__", ":", 1))]


def _with_package_columns(dataset: Dataset, package: Package) -> Dataset:
    """Returns the dataset with the package's input columns, encoded as numbers.

    An imported model may order its columns differently from the dataset.
    """
    if not package.has_own_code:
        return dataset.for_package(package)
    columns = package.manifest.columns
    encode = drift_encoder(package.plan, columns)
    return dataset.reading(columns, lambda split: encode(package.prepare_table(split.table)))


def _reads_request(plan: ServicePlan, ref: str) -> bool:
    """Whether a feature is computed from the training row's own fields."""
    role, _, feature = ref.partition(":")
    for view in plan.views:
        if view.role == role and view.request_columns and feature in view.features:
            subplan = ViewPlan.from_view(role, view.view, view.key_columns, (feature,))
            return bool(subplan.request_columns)
    return any(request.view.name == role for request in plan.requests)


def _feature_warnings(dataset: Dataset, package: Package, offset: str) -> Iterator[Finding]:
    dataset = _with_package_columns(dataset, package)
    splits, train = dataset.splits(), dataset.train
    sample = slice(None, None, max(1, len(train.label) // _SAMPLE_ROWS))
    labels = train.label[sample].reshape(len(train.label[sample]), -1)
    if dataset.answer.kind == "classes":
        labels = (labels == np.arange(len(dataset.answer.names))).astype(np.float64)
    spans = dict(zip(feature_names(package), column_slices(package), strict=True))
    if offset in spans and not _reads_request(dataset.plan, offset):
        # An earlier value is meant to explain the level. A leak would explain the change.
        labels = np.nan_to_num(labels - train.matrix[sample, spans[offset]])
    columns = package.manifest.columns
    kinds = column_kinds(package.plan, columns)
    for name, span, column in zip(
        feature_names(package), column_slices(package), columns, strict=True
    ):
        is_raw = package.has_own_code and kinds[column.name] != NUMBER
        if column.name.endswith(LENGTH_SUFFIX):
            continue  # Tondo added it, and a list that is always full is no mistake
        if is_raw and column.categories is None:
            continue  # lists and free text have no numeric values to check
        if is_raw:  # a class tells apart the strings that are in no category
            codes = {k: _string_codes(column, package, s.table) for k, s in splits.items()}
            yield from _value_warnings(name, codes)
        elif warning := precision_loss_warning(
            name, column, package.plan, [s.table for s in splits.values()]
        ):
            yield warning
        else:
            yield from _value_warnings(name, {k: s.matrix[:, span] for k, s in splits.items()})
        values = train.matrix[sample, span]
        # Historical features are point-in-time correct, so only near-perfect ones are suspect.
        limit = LEAK_THRESHOLD if _reads_request(dataset.plan, name) else _NEAR_PERFECT_SCORE
        if values.shape[1] != 1:
            continue
        is_id = is_named_like_an_id(name) and len(sorted_distinct(values)) == len(values)
        if leak := describe_leak(name, values[:, 0], labels, is_id=is_id, limit=limit):
            yield Finding(
                "label-leak",
                leak,
                "Check that this feature is available at prediction time. If it is not, the "
                "model will perform much worse in production.",
                subject=name,
            )


def _string_codes(column: MatrixColumn, package: Package, table: pa.Table) -> Any:
    """Numbers the distinct strings of a column, with NaN for missing ones."""
    strings = compute_column(column.expr, output_types(package.plan), table)
    return text_codes(pa.chunked_array([strings]), ())


def _value_warnings(name: str, values: Mapping[str, Matrix]) -> Iterator[Finding]:
    """Warns if a feature is missing or constant throughout any split."""
    null_splits = [split for split, rows in values.items() if np.isnan(rows).all()]
    if null_splits:
        yield Finding(
            "constant-feature",
            f"{name} is missing in all rows for {_format_names(null_splits)}.",
            subject=name,
        )
        return
    constant_splits = [split for split, rows in values.items() if (rows == rows[0]).all()]
    if constant_splits:
        yield Finding(
            "constant-feature",
            f"{name} has the same value in all rows for {_format_names(constant_splits)}.",
            subject=name,
        )


def _overlap_warnings(model: CanvasModel, dataset: Dataset) -> Iterator[Finding]:
    if model.spine.time == ARRIVAL_COLUMN:
        return
    train_range, test_range = (
        _time_range(split, model.spine.time) for split in (dataset.train, dataset.test)
    )
    if train_range is not None and test_range is not None and train_range[1] >= test_range[0]:
        yield Finding(
            "test-overlap",
            "The training and test rows overlap in time, so these metrics overstate the "
            "model's performance on future data.",
        )


def _time_range(split: Split, time_column: str) -> tuple[int, int] | None:
    if time_column not in split.table.column_names:
        return None
    bounds = pc.min_max(
        split.table.column(time_column).cast(pa.timestamp("us", tz="UTC"), safe=False)
    )
    low, high = bounds["min"].value, bounds["max"].value
    return None if low is None or high is None else (low, high)


def _label_warnings(dataset: Dataset) -> Iterator[Finding]:
    test_labels, answer = dataset.test.label, dataset.answer
    if len(test_labels) < _MIN_TEST_ROWS:
        yield Finding(
            "few-test-rows",
            f"There are only {len(test_labels):,} test rows, so all metrics are rough estimates.",
        )
    else:
        yield from noisy_metric_remarks(answer.kind, test_labels)
    if answer.kind == "probability" and len(sorted_distinct(test_labels)) < 2:
        yield Finding(
            "few-test-rows",
            "All test rows have the same outcome, so the model cannot be evaluated.",
        )
    if answer.kind in ("value", "values", "quantiles") and (
        warning := label_precision_warning(test_labels)
    ):
        yield warning
    if answer.kind != "classes":
        return
    for name, split in dataset.splits().items():
        absent_classes = [c for k, c in enumerate(answer.names) if not (split.label == k).any()]
        if absent_classes:
            yield Finding(
                "few-test-rows",
                f"No row in the {name} split has the class {_format_names(absent_classes)}.",
                subject=name,
            )
    unseen_rows = int((test_labels < 0).sum())
    if unseen_rows:
        yield Finding(
            "few-test-rows",
            f"{unseen_rows:,} test rows have a class that the model never saw and cannot predict.",
        )


def _format_names(names: list[str]) -> str:
    items = names if len(names) <= 5 else [*names[:5], f"{len(names) - 5} more"]
    return items[0] if len(items) == 1 else f"{', '.join(items[:-1])} and {items[-1]}"
