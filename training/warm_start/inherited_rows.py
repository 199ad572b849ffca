"""Describes the rows that a model knows from its ancestors, which must not test it.

Periods and hash ranges cover a chain of any length in a few entries, and need no training set.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import numpy as np
import pyarrow as pa

from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.offline.retrieval.splits import EntitySplit, is_in_split, with_plain_keys
from tondo.training.results import InheritedRows
from tondo.training.rows.frame_files import Mask
from tondo.training.rows.groups import group_ids
from tondo.training.rows.times import times_to_micros


def inherited_mask(
    inherited: Sequence[InheritedRows], rows: pa.Table, time: str, *groupings: Sequence[str]
) -> Mask:
    """Marks the rows that an ancestor may have learned, and all rows that share a group with one.

    Each of the ``groupings`` lists the columns of an entity or a ranking group. A condition whose
    column the rows lack counts as met.
    """
    mask, names = np.zeros(rows.num_rows, np.bool_), {*rows.column_names}
    for each in inherited:
        is_learned = np.ones(rows.num_rows, np.bool_)
        if "until" in each and time in names - {ARRIVAL_COLUMN}:
            is_learned &= times_to_micros(rows[time]) < each["until"]
        if "by" in each and names.issuperset(each["by"]):
            split = EntitySplit(tuple(each["by"]), 0, each["buckets"], each["seed"])
            is_learned &= is_in_split(with_plain_keys(rows, [split]), time, split)
        mask |= is_learned
    for columns in groupings:
        if columns and names.issuperset(columns) and mask.any():
            ids = group_ids(rows, columns)
            mask = np.isin(ids, ids[mask])
    return mask


def merge_inherited(inherited: Iterable[InheritedRows]) -> tuple[InheritedRows, ...]:
    """Keeps the latest of the entries that differ only in their time."""
    latest: dict[object, InheritedRows] = {}
    for each in sorted(inherited, key=lambda each: each.get("until", np.inf)):
        latest[each["fitted"], each.get("buckets"), each.get("seed"), *each.get("by", ())] = each
    return tuple(latest.values())
