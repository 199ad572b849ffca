"""Looks up the labels of a row's entity that were known when the row was predicted."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.training.naive.seasons import Season
from tondo.training.package.arrays import Floats, Ints
from tondo.training.rows.labeled_spine import read_times
from tondo.training.rows.spine import LABEL
from tondo.training.rows.times import NO_TIME


@dataclass(frozen=True, slots=True)
class Rule:
    """The mean of an entity's known labels, or the last one, optionally a ``season`` earlier."""

    entity: tuple[str, ...]
    is_mean: bool = False
    season: Season | None = None

    def describe(self) -> str:
        """Names the rule's prediction, as a noun phrase."""
        text = "the mean of the known labels" if self.is_mean else "the last known label"
        text += f" of the same {' and '.join(self.entity)}" if self.entity else ""
        return text + (f" at the same time of the {self.season.name}" if self.season else "")


@dataclass(frozen=True, slots=True, eq=False)
class KnownLabels:
    """For each row, the sum and number of the labels that a rule reads, and its entity's code."""

    totals: Floats
    counts: Ints
    entities: Ints


@dataclass(frozen=True, slots=True, eq=False)
class LabelHistory:
    """Labeled rows, in the order in which they became known.

    A row may use the labels that were known at least ``min_age`` (µs) before its ``as_of``
    column, which defaults to ``time``. Without either, it may use all of them.
    """

    rows: pa.Table
    known_at: Ints
    time: str = ""
    min_age: int = 0
    as_of: str = ""

    @classmethod
    def from_rows(
        cls, rows: pa.Table, known_at: Ints, time: str, min_age: int, as_of: str = ""
    ) -> LabelHistory:
        """Sorts the rows, and drops those without a time or a finite label."""
        is_usable = np.isfinite(rows[LABEL].to_numpy())
        if time:
            is_usable &= read_times(rows, time) != NO_TIME
        order = np.flatnonzero(is_usable)[np.argsort(known_at[is_usable], kind="stable")]
        return cls(rows.take(order), known_at[order], time, min_age, as_of)

    def look_up(self, rule: Rule, rows: pa.Table) -> KnownLabels:
        """Returns the labels that ``rule`` reads. Several at the same time are all the last one."""
        limits = np.full(len(rows), len(self.rows))
        if self.time:
            times = np.maximum(read_times(rows, self.as_of or self.time), NO_TIME + self.min_age)
            limits = self.known_at.searchsorted(times - self.min_age, "right")
        history = self.rows[: limits.max(initial=0)]
        size = len(history)
        codes = self._encode(rule, history, rows)
        # Sorted by entity and then by position, the labels that a row may use are one range.
        keys = np.sort(codes[:size] * (size + 1) + np.arange(size))
        order, entities = keys % (size + 1), codes[size:]
        starts = keys.searchsorted(entities * (size + 1))
        ends = np.where(entities < 0, starts, keys.searchsorted(entities * (size + 1) + limits))
        is_read = np.ones(size, np.bool_)
        if size and not rule.is_mean:
            # Labels can become known out of order, so the last one to arrive may not be the newest.
            ranks = np.unique(read_times(history, self.time), return_inverse=True)[1]
            recency = (codes[:size] * size + ranks)[order]
            newest = np.maximum.accumulate(recency)
            is_read = recency == newest
            starts = np.where(ends > starts, newest.searchsorted(newest[ends - 1]), ends)
        totals = np.append(0.0, np.cumsum(history[LABEL].to_numpy()[order] * is_read))
        counts = np.append(0, np.cumsum(is_read))
        return KnownLabels(totals[ends] - totals[starts], counts[ends] - counts[starts], entities)

    def _encode(self, rule: Rule, history: pa.Table, rows: pa.Table) -> Ints:
        """Numbers the entities of both tables' rows. A row with a null key gets -1."""
        columns = [
            pa.chunked_array([*history[name].cast(rows[name].type).chunks, *rows[name].chunks])
            for name in rule.entity
        ]
        if rule.season:
            times = np.append(read_times(history, self.time), read_times(rows, self.time))
            columns.append(pa.chunked_array([rule.season.phases(times)]))
        codes = np.zeros(len(history) + len(rows), np.int64)
        for index, column in enumerate(columns):
            parts = _number_values(column)
            if index:
                is_null = (codes < 0) | (parts < 0)
                parts = _number_values(pa.array(codes * len(codes) + parts, mask=is_null))
            codes = parts
        return codes


def _number_values(values: pa.Array | pa.ChunkedArray) -> Ints:
    encoded = pc.dictionary_encode(values)
    codes = (encoded if isinstance(encoded, pa.Array) else encoded.combine_chunks()).indices
    return np.asarray(codes.fill_null(-1), np.int64)
