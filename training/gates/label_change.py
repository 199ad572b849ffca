"""Detects when two versions were trained on different labels and cannot be compared."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.errors import DamagedData, NotFound
from tondo.features.offline.training_set import load_training_set
from tondo.training.gates.learned_rows import identity_columns, row_identity_keys
from tondo.training.rows.spine import LABEL

_MIN_ROWS = 30
_ROUNDING_TOLERANCE, _CORRECTION_TOLERANCE = 1e-6, 0.1
"""Relative tolerances for rounding errors and for routine corrections to a label."""


@dataclass(frozen=True, slots=True)
class VersionLabel:
    """A version's label definition and training set ID; each is "" if not recorded.

    A version that was trained on served features has the file ``served_rows`` instead of a set.
    """

    definition: str
    training_set: str
    served_rows: Path | None = None


def describe_label_change(old: VersionLabel, new: VersionLabel, training_sets: Path) -> str:
    """Describes how the label has changed, or returns "" if no change is detected.

    Label values are compared on the rows shared by both training sets. A new definition that
    produces the same values, such as a renamed column, is not reported. If the definition is
    unchanged, a change is reported only when most values differ, as with a new unit; a few
    differences are treated as corrections.
    """
    is_redefined = bool(old.definition and new.definition and old.definition != new.definition)
    shared_labels = _shared_labels(old, new, training_sets, needs_time=not is_redefined)
    if is_redefined:
        if shared_labels and not _difference_mask(*shared_labels, _ROUNDING_TOLERANCE).any():
            return ""
        return f"the label has changed from {old.definition} to {new.definition}"
    if (
        shared_labels
        and (is_changed := _difference_mask(*shared_labels, _CORRECTION_TOLERANCE)).mean() > 0.5
    ):
        rows = f"{is_changed.sum():,} of the {len(is_changed):,} rows shared by both versions"
        return f"the label has changed: its value differs in {rows}"
    return ""


def _shared_labels(
    old: VersionLabel, new: VersionLabel, training_sets: Path, *, needs_time: bool
) -> tuple[pa.Array, pa.Array] | None:
    """Returns the old and new labels of rows in both training sets, or None if too few match."""
    try:
        if old.training_set and new.training_set:
            datasets = [load_training_set(training_sets / item.training_set) for item in (old, new)]
            paths, time_column = [item.spine for item in datasets], datasets[0].time_column
        elif old.served_rows and new.served_rows:
            paths, time_column = [old.served_rows, new.served_rows], ARRIVAL_COLUMN
        else:
            return None
        old_spine, new_spine = map(pq.read_table, paths)
    except NotFound, DamagedData, OSError, pa.ArrowInvalid:
        return None
    columns = identity_columns(old_spine, new_spine)
    # Without a timestamp, the same key may refer to a later event with a different label.
    if not columns or (
        needs_time and (time_column == ARRIVAL_COLUMN or time_column not in columns)
    ):
        return None
    if LABEL not in old_spine.column_names or LABEL not in new_spine.column_names:
        return None
    pairs = _unique_rows(old_spine, columns, "old").join(
        _unique_rows(new_spine, columns, "new"), "id", join_type="inner"
    )
    if pairs.num_rows < _MIN_ROWS:
        return None
    return (
        old_spine.column(LABEL).take(pairs["old_min"]).combine_chunks(),
        new_spine.column(LABEL).take(pairs["new_min"]).combine_chunks(),
    )


def _unique_rows(spine: pa.Table, columns: list[str], name: str) -> pa.Table:
    """Returns the row keys that occur exactly once, with their row index in ``{name}_min``."""
    rows = pa.table({"id": row_identity_keys(spine, columns), name: np.arange(spine.num_rows)})
    groups = rows.group_by("id").aggregate([(name, "min"), (name, "count")])
    return groups.filter(pc.equal(groups[f"{name}_count"], 1))


def _difference_mask(old: pa.Array, new: pa.Array, tolerance: float) -> npt.NDArray[np.bool_]:
    """Returns a mask of the rows whose class differs, or whose number is outside the tolerance."""
    if old.type != new.type:
        return np.ones(len(old), np.bool_)
    if pa.types.is_string(old.type):
        return np.asarray(pc.not_equal(old, new), np.bool_)
    old_values, new_values = (
        np.asarray(
            pc.list_flatten(labels) if pa.types.is_nested(labels.type) else labels, np.float64
        )
        for labels in (old, new)
    )
    if old_values.shape != new_values.shape:
        return np.ones(len(old), np.bool_)
    is_same = np.isclose(old_values, new_values, rtol=tolerance, atol=0)
    return np.asarray(~is_same.reshape(len(old), -1).all(axis=1))
