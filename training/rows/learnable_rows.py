"""Validates training rows before the feature join, and resolves rolling splits."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from itertools import pairwise

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.offline.lake import Lake
from tondo.features.values.naming import did_you_mean
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset, refit_mask, split_rows
from tondo.training.errors import NoRows
from tondo.training.package.columns import output_types
from tondo.training.rows.spine import LABEL, build_spine, complete_rows, spine_columns, spine_table
from tondo.training.rows.weights import row_weights
from tondo.training.splits import RollingSplit


def with_fixed_split(model: CanvasModel, lake: Lake, sources: Iterable[Source] = ()) -> CanvasModel:
    """Returns the model with its rolling split pinned to the newest labeled row."""
    if not isinstance(model.split, RollingSplit) or model.split.until is not None:
        return model
    rows = spine_table(model, lake)
    table = rows.scan(rows.latest(), spine_columns(model, ()), complete_rows(model, lake, sources))
    latest_time = pc.max(build_spine(model, table, ()).column(model.spine.time))
    if not latest_time.is_valid:
        raise NoRows(
            f"{model.family}: no row of {model.spine.place} has both a timestamp and a label"
        )
    micros = latest_time.cast(pa.timestamp("us", tz="UTC"), safe=False).cast(pa.int64()).as_py()
    return replace(model, split=model.split.at(micros + 1))


def check_excluded_columns(model: CanvasModel, plan: ServicePlan) -> None:
    """Raises BadInput if ``without`` names an unknown column."""
    columns = set(output_types(plan) if model.columns is None else model.columns)
    for name in sorted(model.left_out - columns):
        raise BadInput(
            f"{model.family} has no column {name!r} to exclude",
            did_you_mean(name, columns, "columns"),
        )


def check_rows(model: CanvasModel, spine: pa.Table) -> None:
    """Raises BadInput if the rows are unsuitable for training or evaluating the model.

    Checks for empty splits, infinite labels, invalid weights, and splits with only one label value.
    """
    splits = split_rows(model, spine)
    for name, split in splits.items():
        label = split.column(LABEL)
        numbers = pc.list_flatten(label) if pa.types.is_list(label.type) else label
        is_float = pa.types.is_floating(numbers.type)
        infinite_count = int(np.isinf(numbers.to_numpy()).sum()) if is_float else 0
        if infinite_count:
            raise BadInput(
                f"{model.family}: {infinite_count:,} labels in the {name} split are infinite",
                "Filter out those rows with where=… in the spine.",
            )
        if (weights := row_weights(split)) is not None and not weights.any():
            raise BadInput(
                f"{model.family}: all {len(weights):,} rows of the {name} split have the weight 0",
                "Check Spine(weight=…) and the split.",
            )
    if "imported" not in model.parameters:
        _check_label_not_constant(
            model, "training", splits["train"], "Training requires at least two distinct labels."
        )
    if name := {"auc": "AUC", "average_precision": "Average precision"}.get(str(model.metric), ""):
        _check_label_not_constant(
            model, "test", splits["test"], f"{name} is undefined for a single class."
        )


def drop_rows_outside_splits(model: CanvasModel, rows: pa.Table) -> pa.Table:
    """Drops rows outside all splits, so that unused rows do not invalidate cached results."""
    if model.refits_all:
        return rows.filter(refit_mask(model, rows))
    return pa.concat_tables(split_rows(model, rows).values())


def overlap_warning(model: CanvasModel, dataset: Dataset) -> Finding | None:
    """Returns a warning if the splits overlap in time, or None otherwise.

    A custom ``prepare`` step can cause such an overlap.
    """
    time_column, splits = model.spine.time, dataset.splits()
    if model.split.columns or any(
        time_column not in split.table.column_names for split in splits.values()
    ):
        return None
    spans = [pc.min_max(split.table.column(time_column)).as_py() for split in splits.values()]
    for (name, span), (next_name, next_span) in pairwise(zip(splits, spans, strict=True)):
        if span["max"] >= next_span["min"]:
            return Finding(
                "test-overlap",
                f"the {name} rows overlap with the {next_name} rows in time, so the metrics may be "
                "better than those in production",
            )
    return None


def _check_label_not_constant(model: CanvasModel, name: str, rows: pa.Table, reason: str) -> None:
    label = rows.column(LABEL)
    if not pa.types.is_list(label.type) and pc.count_distinct(label).as_py() == 1:
        value = label[0].as_py()
        value_text = f"{value:g}" if isinstance(value, float) else repr(value)
        raise BadInput(
            f"{model.family}: all {len(label):,} {name} rows have the label {value_text}",
            f"{reason} Check the label definition and the split periods.",
        )
