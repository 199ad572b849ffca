"""Lays out one read of all candidates, which serves both the condition and the ranker."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.features.algebra.rows import IS_FLOAT, IS_INT, unpack_values, with_own_objects
from tondo.features.definitions.plan import ServicePlan
from tondo.features.language.columns import NUMPY_DTYPES, MaskedColumn, from_array, storage_type
from tondo.features.language.compile_columns import compile_masked
from tondo.features.online.blocks import PACKED_VALUE, ServedBlock
from tondo.features.online.served import Served
from tondo.training.package.arrays import Ints
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.package.columns import output_types
from tondo.training.package.plan_pruning import narrow_plan

_PACKED_TYPES = {"float": IS_FLOAT, "int": IS_INT, "time": IS_INT}
_TYPE_OF_TAG = bytes(tag & 15 for tag in range(256))


class PairLayout:
    """A ``plan`` whose outputs and views are the ranker's, followed by those of the condition.

    The condition has its own copy of a shared output, since no default may let an item pass.
    """

    def __init__(self, candidates: CandidatePlan, ranker: ServicePlan) -> None:
        inputs = (replace(output, default=None) for output in candidates.filter_plan.outputs)
        outputs, roles = (*ranker.outputs, *inputs), {view.role for view in ranker.views}
        self.outputs = tuple(output.column for output in outputs)
        plan = narrow_plan(candidates.plan, self.outputs)
        views = tuple(sorted(plan.views, key=lambda view: view.role not in roles))
        self.plan = replace(plan, views=views, outputs=outputs)
        self._width, self._roles = len(ranker.outputs), tuple(v.role for v in views[: len(roles)])
        self._types = output_types(candidates.filter_plan)
        self._condition = compile_masked(candidates.condition, self._types)

    def check(self, served: ServedBlock) -> tuple[Ints, bool]:
        """Returns the rows that meet the condition, and whether it was unknown for any other."""
        columns = {
            name: _column(served, index, dtype)
            for index, (name, dtype) in enumerate(self._types.items(), self._width)
        }
        with np.errstate(all="ignore"):
            result = self._condition(columns, len(served))
        is_kept = result.values & ~(result.nulls | result.errors)
        return is_kept.nonzero()[0], bool(np.count_nonzero(result.errors))

    def ranker_rows(self, served: ServedBlock, numbers: Ints) -> ServedBlock:
        """Returns these rows as the ranker's own reader would have."""
        rows, width, roles = numbers.tolist(), self._width, self._roles
        data, objects = _bytes(served).take(numbers, 0)[:, :width].tobytes(), served.objects
        if objects:  # those of other rows must not reach the log
            data, objects = with_own_objects(data, objects)
        positions = [*map(served.positions.__getitem__, rows)]
        if roles != served.roles:
            positions = [each[: len(roles)] for each in positions]
        layout = roles, width, served.at, lambda number: served.tiers(rows[number])
        degraded = enumerate(map(served.patches.get, rows) if served.patches else ())
        patches = {number: self._ranker_row(row) for number, row in degraded if row is not None}
        return ServedBlock(data, objects, positions, *layout, patches=patches)

    def _ranker_row(self, row: Served) -> Served:
        width = self._width
        positions = {role: each for role, each in row.positions.items() if role in self._roles}
        features = row.values[:width], row.states[:width], row.substitutes[:width]
        return Served(*features, positions, row.at, row.tiers)


def _bytes(block: ServedBlock) -> np.ndarray:
    """Returns a block's data by row and output."""
    return np.ndarray((len(block), block.width, PACKED_VALUE.itemsize), np.uint8, block.data)


def _column(served: ServedBlock, index: int, dtype: str) -> MaskedColumn:
    errors = np.zeros(len(served), bool)
    for number, row in served.patches.items():
        errors[number] = row.states[index] == "error"
    count, size = len(served), PACKED_VALUE.itemsize
    start, stride = index * size, served.width * size
    types = served.data[start::stride].translate(_TYPE_OF_TAG)
    if dtype in _PACKED_TYPES and types.count(_PACKED_TYPES[dtype]) == count:
        numbers = np.ndarray(count, NUMPY_DTYPES[dtype], served.data, start + 1, (stride,))
        return MaskedColumn(numbers.copy(), np.zeros(count, bool), errors)
    values = unpack_values(_bytes(served)[:, index].tobytes(), served.objects)
    return replace(from_array(pa.array(values, storage_type(dtype)), dtype), errors=errors)
