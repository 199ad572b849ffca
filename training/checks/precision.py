"""Detects columns that lose significant precision when converted to float32."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.features.language.expressions import Col
from tondo.features.values.distinct import sorted_distinct
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import MatrixColumn, compute_column, narrowed, output_types

_SAMPLE_ROWS = 20_000
_MAX_RELATIVE_ERROR = 0.02
"""The largest acceptable rounding error, as a fraction of the column's value range."""


def precision_loss_warning(
    name: str, column: MatrixColumn, plan: ServicePlan, splits: Sequence[pa.Table]
) -> Finding | None:
    """Returns a warning if a column loses significant precision as float32, or None otherwise."""
    if column.categories is not None or column.expands_text:
        return None
    for rows in splits:
        values = compute_column(column.expr, output_types(plan), rows.select(column.expr.names()))
        values = (values if column.length is None else values.flatten()).drop_null()
        if not pa.types.is_integer(values.type) and not pa.types.is_floating(values.type):
            return None
        numbers = np.asarray(values)
        if pa.types.is_integer(values.type) and ((numbers > -(2**24)) & (numbers < 2**24)).all():
            continue  # float32 holds these exactly
        numbers = numbers[np.isfinite(numbers)]
        exact_values = numbers[:: max(1, len(numbers) // _SAMPLE_ROWS)]
        unique_values = sorted_distinct(exact_values)
        float32_count = len(sorted_distinct(narrowed(unique_values.astype(np.float64))))
        if float32_count == len(unique_values):
            continue
        low, high = np.quantile(unique_values, [0.05, 0.95], method="nearest").tolist()
        is_noise = high - low < 1e-12 * abs(low) and pa.types.is_floating(values.type)
        if _is_too_coarse(low, high) and not is_noise:
            offset = f"{'-' if low > 0 else '+'} {abs(low)!r}"
            is_feature = isinstance(column.expr, Col) and ":" in name and column.length is None
            example = f'ref("{name}") {offset}' if is_feature else f"... {offset}"
            return Finding(
                "precision-loss",
                f"Models read {name} as float32, which loses precision: {len(unique_values):,} "
                f"distinct values collapse to {float32_count:,}",
                f"Subtract an offset in the feature view or in the model's columns ({example}), "
                "and train again.",
                subject=name,
            )
    return None


def label_precision_warning(labels: Floats) -> Finding | None:
    """Returns a warning if the label loses significant precision as float32, or None otherwise."""
    for values in labels.reshape(len(labels), -1).T:
        low, high = np.quantile(values, [0.05, 0.95]).tolist()
        if high - low > 1e-12 * abs(low) and _is_too_coarse(low, high):
            return Finding(
                "precision-loss",
                "Most trainers read the label as float32, which loses precision",
                f"Subtract an offset such as {low:.0f} in Spine(label=…), and train again.",
            )
    return None


def _is_too_coarse(low: float, high: float) -> bool:
    error = min(abs(low), abs(high)) * float(np.finfo(np.float32).eps) / 2
    return error > _MAX_RELATIVE_ERROR * (high - low)
