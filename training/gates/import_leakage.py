"""Checks whether an imported model may have been trained on the test rows."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.findings import Finding
from tondo.features.values.timestamps import from_epoch_micros
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset
from tondo.training.gallery import ModelVersion

IMPORTED_KEY, CUTOFF_KEY = "imported", "learned_until"
"""The lineage parameters for an imported version's file name and training cutoff."""


def training_cutoff(parameters: Mapping[str, Any], default: datetime) -> datetime | None:
    """Returns an imported model's training cutoff or ``default``; None for other models."""
    if IMPORTED_KEY not in parameters:
        return None
    return datetime.fromisoformat(parameters[CUTOFF_KEY]) if CUTOFF_KEY in parameters else default


def version_training_cutoff(version: ModelVersion) -> datetime | None:
    """Returns an imported version's training cutoff, which defaults to its import time."""
    imported_at = from_epoch_micros(version.created_at)
    return training_cutoff(version.lineage.parameters, imported_at)


def may_have_seen_test_rows(cutoff: datetime | None, dataset: Dataset, time_column: str) -> bool:
    """Returns whether any test row may be at or before the training cutoff."""
    if cutoff is None:
        return False
    rows = dataset.test.table
    start_time = (
        pc.min(rows.column(time_column)).as_py() if time_column in rows.column_names else None
    )
    return bool(start_time is None or start_time <= cutoff)


def describe_test_overlap(parameters: Mapping[str, Any], dataset: Dataset, time_column: str) -> str:
    """Describes how the test rows overlap an imported model's training period; "" if they don't."""
    rows = dataset.test.table
    if (
        IMPORTED_KEY not in parameters
        or CUTOFF_KEY not in parameters
        or time_column not in rows.column_names
    ):
        return ""
    times, cutoff = rows.column(time_column), datetime.fromisoformat(parameters[CUTOFF_KEY])
    overlap_count = pc.sum(pc.less_equal(times, pa.scalar(cutoff))).as_py()
    if not overlap_count:
        return ""
    return (
        f"{parameters[IMPORTED_KEY]} may have been trained on the test rows: "
        f"{overlap_count:,} of {len(rows):,} "
        f"are at or before its training cutoff, {parameters[CUTOFF_KEY]}; use a "
        "TimeSplit whose test period starts after the cutoff, and import the model again"
    )


def import_leakage_warning(model: CanvasModel, dataset: Dataset) -> Finding | None:
    """Returns a warning if an imported model may have been trained on the test rows; else None."""
    cutoff = training_cutoff(model.parameters, datetime.max.replace(tzinfo=UTC))
    if not may_have_seen_test_rows(cutoff, dataset, model.spine.time):
        return None
    message = f"{model.parameters[IMPORTED_KEY]} may have been trained on the test rows"
    if CUTOFF_KEY in model.parameters:
        reason = describe_test_overlap(model.parameters, dataset, model.spine.time)
        return Finding(
            "test-overlap",
            reason or f"{message}, which have no timestamps to compare with --learned-until",
        )
    return Finding("test-overlap", message, "If it was not, import it with --learned-until")
