"""Numbers the rows that are ranked together, and finds their positions."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from tondo.training.package.arrays import Floats, Ints
from tondo.training.rows.frame_files import Mask

RETRIEVED = "__retrieved"
"""A recommender's column that is false for a relevant item which was not among the candidates."""


def group_ids(rows: pa.Table, columns: Sequence[str]) -> Ints:
    """Numbers the distinct values of some columns from 0, in the order of their first rows."""
    ids = np.zeros(rows.num_rows, np.int64)
    for name in columns:
        codes = rows[name].combine_chunks().dictionary_encode(null_encoding="encode")
        pairs = ids * (len(codes.dictionary) + 1) + np.asarray(codes.indices.fill_null(-1)) + 1
        ids = np.asarray(pa.array(pairs).dictionary_encode().indices, np.int64)
    return ids


def find_rows(rows: pa.Table, others: pa.Table, columns: Sequence[str]) -> Ints:
    """Returns the index of each row's equal among ``others``, or -1."""
    rows = rows.select(columns)
    ids = group_ids(pa.concat_tables([rows, others.select(columns).cast(rows.schema)]), columns)
    indexes = np.full(len(ids), -1)
    indexes[ids[len(rows) :]] = np.arange(len(others))
    return np.asarray(indexes[ids[: len(rows)]])


def retrieved_mask(rows: pa.Table) -> Mask | None:
    """Returns the ``RETRIEVED`` column, or None if the rows are not a recommender's."""
    return np.asarray(rows[RETRIEVED], np.bool_) if RETRIEVED in rows.column_names else None


def list_ranks(group: Ints, scores: Floats, is_listed: Mask) -> Floats:
    """Returns each row's position in its group's list from 0, or infinity if it is not listed.

    As in serving, ties keep the order of the rows.
    """
    rows = np.flatnonzero(is_listed)
    order = rows[np.lexsort((-scores[rows], group[rows]))]
    ranks = np.full(len(group), np.inf)
    ranks[order] = np.arange(len(order)) - np.searchsorted(group[order], group[order])
    return ranks
