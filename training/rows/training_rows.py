"""Combines splits for a refit, and weights training rows for the trainer."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Split
from tondo.training.package.arrays import Floats
from tondo.training.rows.spilling import collect_array


def concat_splits(first: Split, second: Split) -> Split:
    """Concatenates two splits, keeping their ranking groups separate."""
    group = None
    if first.group is not None and second.group is not None:
        offset = first.group.max() - second.group.min() + 1
        group = np.concatenate([first.group, second.group + offset])
    matrices = first.matrix, second.matrix
    shape = (len(first.matrix) + len(second.matrix), *first.matrix.shape[1:])
    return Split(
        pa.concat_tables([first.table, second.table]),
        collect_array(shape, np.result_type(*matrices), matrices),
        np.concatenate([first.label, second.label]),
        group,
    )


def training_weights(model: CanvasModel, split: Split) -> Floats | None:
    """Returns the rows' own weights times their decay with age, or None if they have neither.

    The weights are normalized to a mean of 1, which preserves the scale of parameters such as
    ``min_child_weight``.
    """
    weights = split.weight
    if model.half_life:
        column = split.table.column(model.spine.time)
        times = column.cast(pa.timestamp("us", tz="UTC"), safe=False).cast(pa.int64()).to_numpy()
        decay = np.exp2((times - times.max()) / int(model.half_life))
        weights = decay if weights is None else weights * decay
    return normalize_weights(weights)


def normalize_weights(weights: Floats | None) -> Floats | None:
    """Scales weights to a mean of 1. Raises BadInput if all of them are 0."""
    if weights is not None and not weights.any():
        raise BadInput(f"all {len(weights):,} rows have the weight 0", "Check Spine(weight=…).")
    return None if weights is None else np.asarray(weights / weights.mean())
