"""Finds out whether two versions learned different labels, which makes them incomparable."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.definitions.facts import ARRIVED
from tondo.features.errors import DamagedData, NotFound
from tondo.features.offline.training_set import load_training_set
from tondo.training.learned_rows import identities, identity_columns
from tondo.training.spine import LABEL

_FEWEST_ROWS = 30
_ROUNDING, _RESTATED = 1e-6, 0.1
"""Relative differences of a number: from rounding, and from a correction of the same quantity."""


@dataclass(frozen=True, slots=True)
class Label:
    """A version's label as text, and the id of its training set; "" for what is not recorded."""

    definition: str
    training_set: str


def label_change(old: Label, new: Label, training_sets: Path) -> str:
    """How the label has changed; "" if it has not, as far as can be told.

    The rows that both training sets have are the best evidence. Another definition is the same
    label if it gives them the same values, as a renamed column does. The same definition is another
    label if most values have changed, as after a change of unit; a few are ordinary corrections.
    """
    is_redefined = bool(old.definition and new.definition and old.definition != new.definition)
    shared = _shared_labels(old, new, training_sets, needs_time=not is_redefined)
    if is_redefined:
        if shared and not _differs(*shared, _ROUNDING).any():
            return ""
        return f"the label has changed from {old.definition} to {new.definition}"
    if shared and (changed := _differs(*shared, _RESTATED)).mean() > 0.5:
        rows = f"{changed.sum():,} of the {len(changed):,} rows that both versions have"
        return f"the label has changed: it has another value in {rows}"
    return ""


def _shared_labels(
    old: Label, new: Label, training_sets: Path, *, needs_time: bool
) -> tuple[pa.Array, pa.Array] | None:
    """The old and the new labels of the rows that each set has once; None if these are too few."""
    if not old.training_set or not new.training_set:
        return None
    try:
        sets = [load_training_set(training_sets / each.training_set) for each in (old, new)]
        before, after = (pq.read_table(each.spine) for each in sets)
    except (NotFound, DamagedData, OSError, pa.ArrowInvalid):
        return None
    columns, time = identity_columns(before, after), sets[0].time_column
    # Without a time, the same key may stand for a later fact, which has a label of its own.
    if not columns or (needs_time and (time == ARRIVED or time not in columns)):
        return None
    if LABEL not in before.column_names or LABEL not in after.column_names:
        return None
    pairs = _unique_rows(before, columns, "old").join(
        _unique_rows(after, columns, "new"), "id", join_type="inner"
    )
    if pairs.num_rows < _FEWEST_ROWS:
        return None
    return (
        before.column(LABEL).take(pairs["old_min"]).combine_chunks(),
        after.column(LABEL).take(pairs["new_min"]).combine_chunks(),
    )


def _unique_rows(spine: pa.Table, columns: list[str], name: str) -> pa.Table:
    """The identities that only one row has, with the index of that row as ``NAME_min``."""
    rows = pa.table({"id": identities(spine, columns), name: np.arange(spine.num_rows)})
    groups = rows.group_by("id").aggregate([(name, "min"), (name, "count")])
    return groups.filter(pc.equal(groups[f"{name}_count"], 1))


def _differs(old: pa.Array, new: pa.Array, tolerance: float) -> npt.NDArray[np.bool_]:
    """Which rows have another class, or a number that differs by more than a share."""
    if old.type != new.type:
        return np.ones(len(old), np.bool_)
    if pa.types.is_string(old.type):
        return np.asarray(pc.not_equal(old, new), np.bool_)
    before, after = (
        np.asarray(pc.list_flatten(each) if pa.types.is_nested(each.type) else each, np.float64)
        for each in (old, new)
    )
    if before.shape != after.shape:
        return np.ones(len(old), np.bool_)
    is_same = np.isclose(before, after, rtol=tolerance, atol=0)
    return np.asarray(~is_same.reshape(len(old), -1).all(axis=1))
