"""Samples the training rows for a quick trial run."""

from __future__ import annotations

import re

import numpy as np
import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import split_rows
from tondo.training.package.arrays import Ints

MIN_SAMPLE_ROWS = 100
"""The minimum sample size per split, so that its metrics can be measured."""
_SAMPLE_SIZE_PATTERN = re.compile(r"([0-9]+(?:\.[0-9]+)?)\s*(%?)")
_HASH_BUCKETS = 2**31 - 1


def sample_fraction(text: str, row_count: int) -> float:
    """Parses a sample size such as ``1%`` or ``5000`` into a fraction. Raises BadInput."""
    match = _SAMPLE_SIZE_PATTERN.fullmatch(text.strip())
    size, is_percent = (float(match[1]), bool(match[2])) if match else (0.0, False)
    fraction = size / 100 if is_percent else size / max(row_count, 1)
    if size <= 0 or (is_percent and fraction > 1):
        raise BadInput(
            f"{text!r} is not a valid sample size",
            "Pass a percentage such as 1%, or a number of rows.",
        )
    return min(fraction, 1.0)


def sample_spine(model: CanvasModel, rows: pa.Table, sample: str) -> pa.Table:
    """Deterministically samples the same fraction of each split.

    Row order is preserved. Entities in a random split and ranking groups are sampled as units.
    """
    fraction = sample_fraction(sample, rows.num_rows)
    return pa.concat_tables(
        _sample_split(model, split, fraction) for split in split_rows(model, rows).values()
    )


def _sample_split(model: CanvasModel, split: pa.Table, fraction: float) -> pa.Table:
    rows = max(round(split.num_rows * fraction), MIN_SAMPLE_ROWS)
    if rows >= split.num_rows:
        return split
    units, counts = np.unique(
        _sampling_unit_ids(model, split), return_inverse=True, return_counts=True
    )[1:]
    order = np.random.default_rng(0).permutation(len(counts))
    is_selected = np.zeros(len(counts), dtype=bool)
    is_selected[order[: np.searchsorted(np.cumsum(counts[order]), rows) + 1]] = True
    return split.filter(pa.array(is_selected[units]))


def _sampling_unit_ids(model: CanvasModel, split: pa.Table) -> Ints:
    """Returns an ID for each row; rows that must stay together share an ID."""
    columns = model.split.columns or model.group_columns
    return (
        assign_buckets(split.select(columns), _HASH_BUCKETS)
        if columns
        else np.arange(split.num_rows)
    )
