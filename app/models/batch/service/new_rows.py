"""Finds the rows that a table of predictions lacks, by comparing them with those that it has.

No record of what was scored is needed, so none can be wrong after a crash, a restore or an erasure.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import numpy as np
import pyarrow as pa

from tondo.features.batch.queries import Mask
from tondo.features.offline.tables.row_digests import UInt64Array, row_digests


class RowIdentity:
    """Decides when a row is one that has been scored.

    Args:
        schema: The columns that the rows and their predictions share, in the types of the latter.
        event_id: The columns that identify a row, unless one is null. Its repeats are scored once.
        inputs: The columns by which a row is recognized after others have changed, such as an
            outcome that was filled in. Equal rows are counted, so each still gets a prediction.
    """

    def __init__(
        self, schema: pa.Schema, event_id: Sequence[str] = (), inputs: Sequence[str] = ()
    ) -> None:
        self._schema = pa.schema(each for each in schema if _is_comparable(each.type))
        self._event_id = event_id if {*event_id} <= {*self._schema.names} else ()
        self._inputs = [name for name in inputs if name in self._schema.names]

    @property
    def columns(self) -> list[str]:
        """The columns to compare."""
        return list(self._schema.names)

    def find_new(self, rows: Iterable[pa.Table], scored: Iterable[pa.Table]) -> Mask:
        """Returns a mask of the ``rows`` that are not among the ``scored`` ones."""
        (exact, loose, has_id), (scored_exact, scored_loose, _) = map(self._digests, (rows, scored))
        is_new, is_unmatched = np.ones(len(exact), np.bool_), np.ones(len(scored_exact), np.bool_)
        if has_id.any():
            is_new[has_id] = _copy_numbers(exact[has_id]) == 0
        for digests, others in ((exact, scored_exact), (loose, scored_loose)):
            digests, others = digests[is_new], others[is_unmatched]
            if len(digests) and len(others):
                is_new[is_new] = _is_surplus(digests, others)
                is_unmatched[is_unmatched] = _is_surplus(others, digests)
        return is_new

    def _digests(self, tables: Iterable[pa.Table]) -> tuple[UInt64Array, UInt64Array, Mask]:
        parts = [(np.empty(0, np.uint64), np.empty(0, np.uint64), np.empty(0, np.bool_))]
        for rows in map(pa.table, filter(len, tables)):
            exact = loose = np.empty(len(rows), np.uint64)
            has_id = np.zeros(len(rows), np.bool_)
            if self._event_id:
                has_id = np.logical_and.reduce(
                    [np.asarray(rows[n].is_valid()) for n in self._event_id]
                )
                exact = loose = self._digest(rows, self._event_id)
            if not has_id.all():
                exact = np.where(has_id, exact, self._digest(rows, self.columns))
                loose = np.where(has_id, exact, self._digest(rows, self._inputs or self.columns))
            parts.append((exact, loose, has_id))
        exacts, looses, has_ids = zip(*parts, strict=True)
        return np.concatenate(exacts), np.concatenate(looses), np.concatenate(has_ids)

    def _digest(self, rows: pa.Table, names: Sequence[str]) -> UInt64Array:
        columns = (rows[name].cast(self._schema.field(name).type, safe=False) for name in names)
        return np.asarray(row_digests([_hashable(each.combine_chunks()) for each in columns])[0])


def _is_comparable(dtype: pa.DataType) -> bool:
    return (
        _is_comparable(dtype.value_type)
        if pa.types.is_list(dtype)
        else _plain_type(dtype) is not None
    )


def _plain_type(dtype: pa.DataType) -> pa.DataType | None:
    """Returns the type in which ``row_digests`` can take a scalar's values, if any."""
    if pa.types.is_floating(dtype):
        return pa.float64()
    if pa.types.is_integer(dtype) or pa.types.is_boolean(dtype) or pa.types.is_timestamp(dtype):
        return pa.int64()
    is_text = pa.types.is_string(dtype) or pa.types.is_large_string(dtype)
    return (
        pa.string()
        if is_text or pa.types.is_temporal(dtype) or pa.types.is_decimal(dtype)
        else None
    )


def _hashable(values: pa.Array) -> pa.Array:
    def plain(dtype: pa.DataType) -> pa.DataType:
        return pa.list_(plain(dtype.value_type)) if pa.types.is_list(dtype) else _plain_type(dtype)

    return values.cast(plain(values.type), safe=False)


def _copy_numbers(digests: UInt64Array) -> np.ndarray:
    """Returns for each digest how many equal ones come before it."""
    ordered, numbers = np.sort(digests), np.zeros(len(digests), np.int64)
    repeated = np.flatnonzero(np.isin(digests, ordered[1:][ordered[1:] == ordered[:-1]]))
    repeated = repeated[np.argsort(digests[repeated], kind="stable")]
    numbers[repeated] = np.arange(len(repeated)) - digests[repeated].searchsorted(digests[repeated])
    return numbers


def _is_surplus(digests: UInt64Array, others: UInt64Array) -> Mask:
    """Returns a mask of the digests that remain once each of ``others`` has cancelled one."""
    others = np.sort(others)
    counts = others.searchsorted(digests, "right") - others.searchsorted(digests)
    return np.asarray(_copy_numbers(digests) >= counts)
