"""Breaks changes down by keys, request fields and features."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import pairwise

import numpy as np
import pyarrow as pa

from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.naming import did_you_mean
from tondo.training.comparison.batch import ComparedBatch, ComparisonSettings
from tondo.training.comparison.hotspots import find_hotspots
from tondo.training.comparison.intervals import compare_sums
from tondo.training.comparison.model_segments import compute_model_segment
from tondo.training.comparison.outcomes import RowLosses, metric_formula
from tondo.training.comparison.results import ReplaySegment, ReplaySegmentQuality
from tondo.training.comparison.tallies import MAX_VALUES, ColumnTally, Selection
from tondo.training.definition.segment_definitions import segment_expressions
from tondo.training.errors import Incomparable
from tondo.training.package.arrays import Ints

_MAX_LISTED_NUMBERS, _RANGES = 32, 5


def matching_columns(segment: str, columns: Collection[str]) -> list[str]:
    """Returns the columns that a name can mean. A feature may be named without its view."""
    if segment in columns:
        return [segment]
    return [c for c in columns if segment in (c.replace(":", "__"), c.partition(":")[2])]


def check_segment(segment: str, columns: Collection[str]) -> None:
    """Raises Incomparable unless a segment names exactly one of the columns."""
    matches = matching_columns(segment, columns)
    if not matches:
        raise Incomparable(
            f"segment {segment!r} is not a key, request field or feature",
            did_you_mean(segment, list(columns), "columns"),
        )
    if len(matches) > 1:
        raise Incomparable(f"segment {segment!r} is ambiguous", f"Use {' or '.join(matches)}.")


class SegmentCounter:
    """Tallies every column to find hotspots, and the requested ones with their outcomes."""

    def __init__(self, settings: ComparisonSettings) -> None:
        self._settings = settings
        self._tallies: dict[str, ColumnTally] = {}
        self._requested: dict[str, ColumnTally] = {}
        self._model_segments = segment_expressions(settings.model_segments)
        self._omitted_segments = set(self._model_segments)
        self._rows, self._loss = 0, ""

    def add(self, batch: ComparedBatch, states: Ints, losses: RowLosses | None) -> None:
        """Counts a batch."""
        model_columns = dict(self._model_columns(batch))
        columns = batch.columns() | model_columns
        self._rows += len(batch)
        self._loss = self._loss if losses is None else losses.metric
        if not self._tallies.keys() >= columns.keys():
            self._register_columns(columns, model_columns)
        for name, column in columns.items():
            tally = self._tallies[name]
            if name in self._requested:
                tally.add(column, states, losses)
            elif not (tally.has_overflow or pa.types.is_nested(column.type)):
                tally.add(column, states)

    def _model_columns(self, batch: ComparedBatch) -> Iterator[tuple[str, pa.ChunkedArray]]:
        for name, expr in self._model_segments.items():
            column = compute_model_segment(name, expr, batch, self._settings.time_column)
            if column is not None and not pa.types.is_nested(column[1].type):
                self._omitted_segments.discard(name)
                yield column

    def _register_columns(
        self, columns: dict[str, pa.ChunkedArray], model_columns: Collection[str]
    ) -> None:
        settings = self._settings
        requested = [name for s in settings.segments for name in matching_columns(s, columns)]
        for name in requested:
            if pa.types.is_nested(columns[name].type):
                raise Incomparable(
                    f"segment {name!r} is a list or a map",
                    "Choose a column with one value per row.",
                )
        requested += model_columns
        for name in columns:
            if name not in self._tallies:
                self._tallies[name] = ColumnTally(
                    name, is_key=name in settings.entity_columns, is_detailed=name in requested
                )
        self._requested |= {name: self._tallies[name] for name in requested}

    def hotspots(self) -> list[ReplaySegment]:
        """Returns the segments in which changes concentrate, among columns that all rows have."""
        tallies = [
            t for t in self._tallies.values() if not t.has_overflow and self._has_all_rows(t)
        ]
        return find_hotspots(tallies)

    def _has_all_rows(self, tally: ColumnTally) -> bool:
        return not tally.has_mixed_types and int(tally.counts[:, 0].sum()) == self._rows

    def segments(self, groupings: list[int]) -> list[ReplaySegmentQuality]:
        """Returns the requested segments. Raises Incomparable for one that no batch had."""
        for segment in self._settings.segments if self._rows else ():
            check_segment(segment, self._tallies)
        return [
            self._measure(tally, selection, groupings)
            for tally in self._requested.values()
            for selection in _partition(tally)
            if tally.counts[selection.cells].any()
        ]

    def _measure(
        self, tally: ColumnTally, selection: Selection, groupings: list[int]
    ) -> ReplaySegmentQuality:
        if tally.losses is None:
            return {**tally.segment(selection), "outcomes": 0, "loss": None}
        sums = tally.losses[selection.cells].sum(axis=0)[groupings]
        loss = compare_sums(
            self._loss, sums[..., [0, 2]], sums[..., [1, 2]], metric_formula(self._loss)
        )
        return {**tally.segment(selection), "outcomes": int(sums[0, :, 2].sum()), "loss": loss}

    def notes(self) -> Iterator[str]:
        """Yields a sentence for each requested segment that is incomplete."""
        for segment in sorted(self._omitted_segments) if self._rows else ():
            yield f"The model's segment {segment} is omitted, because the log lacks its inputs."
        for name, tally in self._requested.items():
            if tally.has_overflow:
                yield f"Only the first {MAX_VALUES:,} values of {name} are counted separately."
            if not self._has_all_rows(tally):
                yield (
                    f"The segments by {name} are incomplete, because some served versions lack "
                    "the column or have it with another type."
                )


def _partition(tally: ColumnTally) -> Iterator[Selection]:
    """Yields ranges of similar size for numbers, or else values, those with most changes first."""
    cells = tally.used_cells()
    has_many = len(cells) > _MAX_LISTED_NUMBERS
    if tally.is_binned or (tally.is_ordered and has_many and not tally.has_codes):
        rows = np.cumsum(tally.counts[cells, 0])
        ends = np.searchsorted(rows, rows[-1] * np.arange(1, _RANGES + 1) / _RANGES) + 1
        for start, end in pairwise([0, *sorted_distinct(ends).tolist()]):
            yield tally.select_range(cells, start, end)
    else:
        if has_many or not tally.is_ordered:
            cells = cells[np.lexsort(-tally.counts[cells].T)]
        yield from map(tally.select_values, cells[:, None])
    if tally.has_overflow:
        yield Selection(np.array([MAX_VALUES]), "(other)", f"other values of {tally.name}")
    yield tally.select_missing()
