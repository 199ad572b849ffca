"""Counts changes by the values of one column, in bounded memory."""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.batch.queries import to_contiguous
from tondo.features.values.distinct import sorted_distinct
from tondo.training.comparison.batch import Mask
from tondo.training.comparison.features import is_number
from tondo.training.comparison.grid import grid_bins, grid_edges
from tondo.training.comparison.intervals import sum_by_group
from tondo.training.comparison.outcomes import RowLosses
from tondo.training.comparison.results import ReplaySegment
from tondo.training.package.arrays import Floats, Ints

MAX_VALUES = 1_000
_LOSS_GROUPS = 32
_MAX_CATEGORIES, _MIN_ANONYMOUS_ROWS = 50, 20
_COUNTS_BY_STATE = np.array([[1, 0, 0], [1, 1, 0], [1, 0, 1], [1, 1, 1]])


def encode_states(changed: Mask, decision_changed: Mask | None) -> Ints:
    """Combines both flags into one code, so that a single pass counts them."""
    states = changed.astype(np.int64)
    return states if decision_changed is None else states + 2 * decision_changed


def count_states(cells: Ints, states: Ints, size: int) -> Ints:
    """Returns the rows, changed predictions and changed decisions of each cell: (size, 3)."""
    counts = np.bincount(cells * 4 + states, minlength=size * 4)
    return np.asarray(counts.reshape(size, 4) @ _COUNTS_BY_STATE)


@dataclass(frozen=True, slots=True, eq=False)
class Selection:
    """Some cells of a tally, and their description."""

    cells: Ints
    value: str
    name: str
    is_identifying: bool = False


class ColumnTally:
    """Counts per value, up to MAX_VALUES values. The last cell is for missing values.

    Beyond that, numbers are counted in bins, and further values of other columns share the cell
    MAX_VALUES. Values are admitted in order of appearance, so batch boundaries have no effect.
    """

    def __init__(self, name: str, *, is_key: bool, is_detailed: bool) -> None:
        self.name = name
        self.counts: Ints = np.zeros((MAX_VALUES + 2, 3), np.int64)
        self.losses: Floats | None = None
        """The loss before, the loss after and the outcomes: (cells, keys, groups, 3)."""
        self.is_ordered = False
        self.has_mixed_types = False
        self._is_key, self._is_detailed = is_key, is_detailed
        self._values: pa.Array = pa.nulls(0)
        self._edges: Floats | None = None

    @property
    def is_binned(self) -> bool:
        """Whether the cells are ranges of numbers."""
        return self._edges is not None

    @property
    def has_codes(self) -> bool:
        """Whether this is an integer but no feature, which usually is a code such as a store ID."""
        return ":" not in self.name and pa.types.is_integer(self._values.type)

    @property
    def has_overflow(self) -> bool:
        """Whether some values have no cell of their own."""
        return not self.is_binned and bool(self.counts[MAX_VALUES, 0])

    def add(self, column: pa.ChunkedArray, states: Ints, losses: RowLosses | None = None) -> None:
        """Counts a batch."""
        cells = self._assign_cells(to_contiguous(column))
        self.counts += count_states(cells, states, len(self.counts))
        if losses is None:
            return
        size, keys = len(self.counts), len(losses.groups)
        if self.losses is None:
            self.losses = np.zeros((size, keys, _LOSS_GROUPS, 3))
        offsets = cells[losses.rows] * _LOSS_GROUPS
        groups = [offsets + codes % _LOSS_GROUPS for codes in losses.groups]
        for index, weights in enumerate((losses.before, losses.after, None)):
            sums = sum_by_group(groups, weights, size * _LOSS_GROUPS)
            self.losses[..., index] += sums.reshape(keys, size, -1).swapaxes(0, 1)

    def _assign_cells(self, column: pa.Array) -> Ints:
        if pa.types.is_dictionary(column.type):
            column = column.dictionary_decode()
        if pa.types.is_null(self._values.type):
            self._values = pa.array([], column.type)
            self.is_ordered = is_number(column.type) and not self._is_key
        elif column.type != self._values.type:
            column = self._convert(column)
        if column.null_count == len(column):
            return np.full(len(column), len(self.counts) - 1)
        if self._edges is not None:
            return self._bins(column, self._edges)
        encoded = column.dictionary_encode(null_encoding="encode")
        values = encoded.dictionary
        if pa.types.is_floating(values.type):  # NaN is missing, and -0.0 is 0.0
            values = pa.array(np.asarray(values) + 0.0, values.type, from_pandas=True)
        new_values = values.filter(pc.invert(pc.is_in(values, self._values))).drop_null().unique()
        room = MAX_VALUES - len(self._values)
        self._values = pa.concat_arrays([self._values, new_values[:room]])
        if self.is_ordered and len(new_values) > room:
            return self._bins(column, self._switch_to_bins())
        indexes = pc.index_in(values, self._values).fill_null(MAX_VALUES)
        cells = np.where(values.is_valid(), indexes, MAX_VALUES + 1).astype(np.int64)
        return np.asarray(cells.take(np.asarray(encoded.indices)))

    def _convert(self, column: pa.Array) -> pa.Array:
        """Handles a column whose type differs between the served versions."""
        if self.is_ordered and is_number(column.type):
            self._values = self._values.cast(pa.float64(), safe=False)
            return column.cast(pa.float64(), safe=False)
        try:
            return column.cast(self._values.type)
        except pa.ArrowInvalid, pa.ArrowNotImplementedError:
            self.has_mixed_types = True
            return pa.nulls(len(column))

    def _bins(self, column: pa.Array, edges: Floats) -> Ints:
        values = np.asarray(column, np.float64)
        if edges is grid_edges():
            return grid_bins(values)
        return np.asarray(np.searchsorted(np.append(edges, np.nan), values, side="right") - 1)

    def _switch_to_bins(self) -> Floats:
        edges = grid_edges()
        if self._is_detailed:
            # Two significant digits cannot split a narrow range, such as a city's latitudes.
            low, high = np.sort(np.asarray(self._values, np.float64))[[10, -10]].tolist()
            if 0 < high - low < abs(high) / 2:
                digits = 1 - math.floor(math.log10(high - low))
                edges = sorted_distinct(edges, np.linspace(low, high, 200).round(digits))
        cells = np.append(self._bins(self._values, edges), [len(edges)] * 2)
        counts = np.zeros((len(edges) + 1, 3), np.int64)
        np.add.at(counts, cells, self.counts)
        if self.losses is not None:
            losses = np.zeros((len(counts), *self.losses.shape[1:]))
            np.add.at(losses, cells, self.losses)
            self.losses = losses
        self.counts, self._edges = counts, edges
        return edges

    def used_cells(self) -> Ints:
        """Returns the cells of the values or bins that occur, in ascending order of value."""
        if self.is_binned:
            return np.flatnonzero(self.counts[:-1, 0])
        return np.asarray(pc.sort_indices(self._values), np.int64)

    def select_missing(self) -> Selection:
        """Selects the rows without a value."""
        return Selection(np.array([-1]), "(missing)", f"{self.name} is missing")

    def select_values(self, cells: Ints) -> Selection:
        """Selects the rows with any of the given values."""
        value = " or ".join(map(self._format_cell, cells))
        is_identifying = self._is_key or len(self._values) > _MAX_CATEGORIES
        return Selection(cells, value, f"{self.name} = {value}", is_identifying)

    def select_range(self, cells: Ints, start: int, end: int) -> Selection:
        """Selects ``cells[start:end]`` of the used cells of an ordered column."""
        if not self.is_binned and end - start == 1:
            return self.select_values(cells[start:end])
        low = self._format_cell(cells[start]) if start else ""
        high = self._format_cell(cells[end]) if end < len(cells) else ""
        if low and high:
            return Selection(
                cells[start:end], f"{low} to < {high}", f"{low} ≤ {self.name} < {high}"
            )
        value = f"≥ {low}" if low else f"< {high}" if high else "has a value"
        return Selection(cells[start:end], value, f"{self.name} {value}")

    def _format_cell(self, cell: int) -> str:
        value = self._values[cell].as_py() if self._edges is None else float(self._edges[cell])
        if isinstance(value, bool):
            return str(value).lower()
        return repr(value).removesuffix(".0") if isinstance(value, float) else str(value) or '""'

    def segment(self, selection: Selection) -> ReplaySegment:
        """Returns the counts of a selection."""
        rows, changed, decisions = self.counts[selection.cells].sum(axis=0).tolist()
        return {
            "column": self.name,
            "value": selection.value,
            "name": selection.name,
            "is_identifying": selection.is_identifying or rows < _MIN_ANONYMOUS_ROWS,
            "rows": rows,
            "changed": changed,
            "decisions": decisions,
        }
