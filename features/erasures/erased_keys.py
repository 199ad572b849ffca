"""Decides which of a source's rows an erasure keeps out. All rows that enter Tondo pass here.

A row of an erased key stays out if its event time or its availability time is not after the
erasure. A later row is an event of a new entity. A row without a time stays out until its key is
readmitted.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import cached_property
from time import monotonic
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.erasures.hashes import NO_TIME, KeyHashes, Times
from tondo.features.erasures.ledger import DocumentStore, ErasureLedger
from tondo.features.erasures.rules import KeyColumns
from tondo.features.errors import Unavailable
from tondo.features.reading.table import TypedRows
from tondo.features.values.dtypes import DType

Mask = npt.NDArray[np.bool_]
ColumnFinder = Callable[[Collection[str]], Collection[str]]
_END_OF_TIME = np.iinfo(np.int64).max
_RETRY_S = 10.0


class ErasedKeys:
    """The erased keys that a source's rows can have.

    They are loaded on first use, which fails without ``lake``. A pickled copy has them, and needs
    no access to the lake. Only erasures before ``before`` count (UTC µs).

    The input may have key columns that the source does not declare. ``find_columns`` returns those
    of the given names that it has.
    """

    def __init__(
        self,
        source: Source,
        lake: DocumentStore | ErasureLedger | None = None,
        before: int | None = None,
        find_columns: ColumnFinder = lambda names: (),
    ) -> None:
        self._source, self._lake, self._before = source, lake, before
        self._find_columns = find_columns

    @classmethod
    def for_files(
        cls, source: Source, lake: DocumentStore, files: Sequence[TypedRows]
    ) -> ErasedKeys:
        """Returns the erased keys that these files can have, in any of their columns."""

        def find_columns(names: Collection[str]) -> set[str]:
            return {name for file in files for name in file.find_undeclared(names)}

        return cls(source, lake, find_columns=find_columns)

    def __getstate__(self) -> dict[str, Any]:
        return {"_source": self._source, "erased_at": self.erased_at, "_hashes": self._hashes}

    def __deepcopy__(self, memo: object) -> ErasedKeys:
        return self  # it never changes, and may be large

    def __bool__(self) -> bool:
        return bool(self._hashes)

    @cached_property
    def erased_at(self) -> int:
        """When the set of hidden rows last changed (UTC µs), or 0. A copy must have the same."""
        rules = self._ledger.rules
        return max((max(rules[n].changed_at, each.since) for n, each in self._columns), default=0)

    @property
    def horizon(self) -> int:
        """The time (UTC µs) after which no row that has times can be an erased one."""
        return max((hashes.horizon for _, hashes in self._hashes), default=NO_TIME)

    @property
    def undeclared_keys(self) -> dict[str, DType]:
        """The input's key columns that the source does not declare. ``mask`` needs them too."""
        return {
            name: dtype
            for columns, _ in self._hashes
            for name, dtype in zip(columns.names, columns.types, strict=False)
            if name not in self._source.columns
        }

    @property
    def needed_columns(self) -> list[str]:
        """The source's columns that ``mask`` reads."""
        source = self._source
        names = [name for columns, _ in self._hashes for name in columns.names]
        names += [source.event_time, source.available_at]
        return [name for name in dict.fromkeys(names) if name in source.columns]

    def mask(self, rows: pa.Table) -> Mask:
        """Marks the rows that must stay out."""
        is_erased = np.zeros(rows.num_rows, bool)
        if not self:
            return is_erased
        times, event_times = self._times(rows)
        for columns, hashes in self._hashes:
            candidates = np.flatnonzero(times <= hashes.horizon)
            if len(candidates) and set(rows.column_names).issuperset(columns.names):
                keys = [rows[name].combine_chunks() for name in columns.names]
                if len(candidates) < rows.num_rows:
                    keys = [column.take(candidates) for column in keys]
                matches = hashes.erased_rows(keys, times[candidates], event_times[candidates])
                is_erased[candidates[matches]] = True
        return is_erased

    def drop(self, rows: pa.Table) -> pa.Table:
        """Returns the rows that may enter."""
        return rows.filter(~mask) if (mask := self.mask(rows)).any() else rows

    def without_undeclared(self, rows: pa.Table) -> pa.Table:
        """Removes the columns that were read only for ``mask``."""
        return rows.drop_columns([n for n in self.undeclared_keys if n in rows.column_names])

    def _times(self, rows: pa.Table) -> tuple[Times, Times]:
        """Returns the time that decides about each row, and its event time."""
        source = self._source
        if source.has_facts:
            return np.full(rows.num_rows, NO_TIME), np.full(rows.num_rows, NO_TIME)
        event_times = micros_or(rows[source.event_time], NO_TIME)
        available_times = micros_or(rows[source.available_at], _END_OF_TIME)
        if source.derived is not None:  # the total of the erasure's day may count only later events
            return available_times, event_times
        return np.minimum(event_times, available_times), event_times

    @cached_property
    def _ledger(self) -> ErasureLedger:
        if self._lake is None:
            raise TypeError("pass the lake: it knows which rows were erased")
        return self._lake if isinstance(self._lake, ErasureLedger) else ErasureLedger(self._lake)

    @cached_property
    def _columns(self) -> list[tuple[str, KeyColumns]]:
        columns = [
            (name, replace(each, types=each.types or rule.key_types))
            for name, rule in self._ledger.rules.items()
            for each in rule.columns_of(self._source)
        ]
        if self._source.schema is None:
            return columns
        known = set(self._source.schema)
        if undeclared := {name for _, each in columns for name in each.names} - known:
            known.update(self._find_columns(sorted(undeclared)))
        return [(name, each) for name, each in columns if known.issuperset(each.names)]

    @cached_property
    def _hashes(self) -> Sequence[tuple[KeyColumns, KeyHashes]]:
        distinct = {(name, each.names): each for name, each in self._columns}
        pairs = [(each, self._ledger.hashes(name)) for (name, _), each in distinct.items()]
        if (before := self._before) is None:
            return pairs
        return [(each, hashes.between(NO_TIME, before)) for each, hashes in pairs]


class ErasureWatcher:
    """Gives a process that keeps running the erased keys as they are now."""

    def __init__(self, lake: DocumentStore, find_columns: ColumnFinder = lambda names: ()) -> None:
        self._lake, self._find_columns, self._retry_at = lake, find_columns, 0.0
        self._ledger: ErasureLedger | None = None
        self._by_source: dict[str, tuple[Source, ErasureLedger, ErasedKeys]] = {}

    def erased_keys(self, source: Source) -> ErasedKeys:
        """Returns a source's erased keys. Call it for each batch of rows."""
        if monotonic() >= self._retry_at:
            try:
                if self._ledger is None or not self._ledger.is_current():
                    self._ledger = ErasureLedger(self._lake)
            except Unavailable:
                if self._ledger is None:
                    raise
                # Events keep flowing, since nobody can erase without the catalog either.
                self._retry_at = monotonic() + _RETRY_S
        ledger = self._ledger
        assert ledger is not None, "the first call reads it or raises"
        known = self._by_source.get(source.name)
        if known is None or known[0] is not source or known[1] is not ledger:
            erased = ErasedKeys(source, ledger, find_columns=self._find_columns)
            known = self._by_source[source.name] = source, ledger, erased
        return known[2]


def micros_or(times: pa.ChunkedArray, default: int) -> Times:
    """Converts times to UTC µs, and nulls to ``default``."""
    return np.asarray(times.cast(pa.int64()).fill_null(default).to_numpy())
