# compiled with Cython
# cython: auto_pickle=False, boundscheck=False, cdivision=True, infer_types=True
# cython: initializedcheck=False, wraparound=False
"""The float32 loops of a prediction: from rows to a matrix, and from a matrix to trees' scores.

Indexes are not checked when this is compiled, so whatever becomes one must be validated first.
Only NumPy's numbers are float32 in the interpreter, so storing in an array is what rounds.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

import cython
import numpy as np
from cython.cimports.libc.math import exp

from tondo.training.package.arrays import Floats, Matrix

# mypy cannot read the types of Cython's arrays, so to it they are Any.
_Bytes: Any = cython.typedef(cython.const[cython.uchar][::1])
_Ints: Any = cython.typedef(cython.int[::1])
_Floats: Any = cython.typedef(cython.float[::1])
_Doubles: Any = cython.typedef(cython.double[::1])
_InputInts: Any = cython.typedef(cython.const[cython.int][::1])
_InputFloats: Any = cython.typedef(cython.const[cython.float][::1])
_InputMatrix: Any = cython.typedef(cython.const[cython.float][:, :])
_Matrix: Any = cython.typedef(cython.float[:, ::1])
_Shapes: Any = cython.typedef(cython.longlong[:, ::1])

_INF = cython.declare(cython.double, math.inf)
_NAN = cython.declare(cython.double, math.nan)
_MAX_FLOAT32 = cython.declare(cython.double, np.finfo(np.float32).max.item())
_LANES = cython.declare(cython.Py_ssize_t, 64)
"""The paths that descend together, so that the processor overlaps their loads."""
_LEVELS_TOGETHER = cython.declare(cython.Py_ssize_t, 10)
"""Deeper trees are rarely balanced, so below this level each path stops at its own leaf."""
_MANY_ROWS = cython.declare(cython.Py_ssize_t, 32)
"""More rows release the GIL. For fewer, getting it back could take longer than the work."""
_POOLED_VALUES = cython.declare(cython.Py_ssize_t, 16_384)

# Looking these up in NumPy would be a noticeable part of a call for one row.
_empty, _FLOAT32 = np.empty, np.dtype(np.float32)


@cython.boundscheck(True)
def matrix_from_rows(rows: Sequence[Sequence[Any]]) -> Matrix:
    """Converts rows of numbers, bools and None to a float32 matrix, clipping them to its range."""
    if not rows:
        return _empty(0, _FLOAT32)
    height, width = len(rows), len(rows[0])
    result = _empty((height, width), _FLOAT32)
    matrix: _Matrix = result
    for index in range(height):
        row = rows[index]
        if not isinstance(row, (list, tuple)):
            raise TypeError("a row is neither a list nor a tuple")
        if len(row) != width:
            raise ValueError("the rows differ in length")
        for column in range(width):
            value = row[column]
            matrix[index, column] = _NAN if value is None else _clip(value)
    return result


@cython.cfunc
@cython.exceptval(check=False)
def _clip(number: float) -> float:
    if number > _MAX_FLOAT32:
        return _MAX_FLOAT32
    return -_MAX_FLOAT32 if number < -_MAX_FLOAT32 else float(number)


@cython.final
@cython.cclass
class _Workspace:
    """The scratch arrays of one call. Making them takes as long as scoring a row."""

    values: _Floats
    nodes: _Ints
    totals: _Floats
    single_score: _Doubles

    def __init__(self, size: cython.Py_ssize_t) -> None:
        self.values = _empty(size, _FLOAT32)
        self.nodes = _empty(_LANES, np.int32)
        self.totals = _empty(_LANES, _FLOAT32)
        self.single_score = _empty(1)


_idle_workspaces = cython.declare(list, list[_Workspace]())


@cython.cfunc
def _take_workspace(size: cython.Py_ssize_t) -> _Workspace:
    if size > _POOLED_VALUES:
        return _Workspace(size)
    try:
        return _idle_workspaces.pop()
    except IndexError:
        return _Workspace(_POOLED_VALUES)


@cython.final
@cython.cclass
class Trees:
    """Sums the leaves of flattened trees. Threads may share it.

    Nodes compare the values of an expanded row: its columns with +inf for missing values, its
    columns with -inf for them, a NaN for the leaves, and a 0 or 1 for each categorical split.

    Raises ValueError if a node or a table could lead outside the arrays.
    """

    # Two views of one array. A node has three entries, so that a step reads one cache line: its
    # column, its left child, and its split or, in a leaf, its score. The outputs' bases follow.
    _ints: _Ints
    _floats: _Floats
    _bases_start: cython.Py_ssize_t
    _tables: _Bytes
    _table_shapes: _Shapes
    _table_count: cython.Py_ssize_t
    _columns: cython.Py_ssize_t
    _width: cython.Py_ssize_t
    _outputs: cython.Py_ssize_t
    _trees_per_output: cython.Py_ssize_t
    _depth: cython.Py_ssize_t
    _is_logistic: cython.bint

    def __init__(
        self, arrays: dict[str, Any], tables: list[tuple[int, Any]], is_logistic: bool
    ) -> None:
        tree_count, depth, *_ = arrays["about"].tolist()
        base: _InputFloats = arrays["base"]
        node_count, outputs = len(arrays["left"]), len(base)
        if not (0 < outputs <= tree_count <= node_count and 0 <= depth < node_count):
            raise ValueError("the header does not fit the trees")
        if tree_count % outputs:
            raise ValueError("the outputs differ in their number of trees")
        self._outputs, self._trees_per_output = outputs, tree_count // outputs
        self._depth, self._is_logistic, self._bases_start = depth, is_logistic, 3 * node_count
        packed = _empty(self._bases_start + outputs, _FLOAT32)
        self._floats = packed
        self._ints = packed.view(np.int32)
        highest = self._pack_nodes(*[arrays[name] for name in ("column", "left", "split", "score")])
        for output in range(outputs):
            self._floats[self._bases_start + output] = base[output]
        self._pack_tables(tables)
        if highest >= self._width:
            raise ValueError("a node reads a column that does not exist")

    def _pack_nodes(
        self, column: _InputInts, left: _InputInts, split: _InputFloats, score: _InputFloats
    ) -> int:
        """Copies the nodes, and returns the highest column that they read."""
        count = len(left)
        if not len(column) == len(split) == len(score) == count:
            raise ValueError("the arrays of the nodes differ in length")
        leaf = count - 1
        while leaf > 0 and left[leaf] != leaf:
            leaf -= 1
        # Only the NaN keeps a path at its leaf, so the leaves decide how wide a matrix must be.
        leaf_column: cython.int = column[leaf]
        if left[leaf] != leaf or leaf_column < 2 or leaf_column % 2:
            raise ValueError("the leaves do not read the column that is reserved for them")
        self._columns = int(leaf_column) // 2
        highest: cython.int = 0
        is_valid: cython.bint = True
        for node in range(count):
            # `and` and `or` would be branches, which the processor cannot predict here.
            is_leaf: cython.bint = left[node] == node
            stays: cython.bint = is_leaf & (column[node] == leaf_column)
            descends: cython.bint = (node < left[node]) & (left[node] < count - 1)
            has_column: cython.bint = column[node] >= 0
            is_valid &= (stays | descends) & has_column
            highest = max(highest, column[node])
            self._ints[3 * node], self._ints[3 * node + 1] = column[node], left[node]
            self._floats[3 * node + 2] = score[node] if is_leaf else split[node]
        if not is_valid:
            raise ValueError("a node leads out of its tree")
        return int(highest)

    def _pack_tables(self, tables: list[tuple[int, Any]]) -> None:
        self._table_count, self._width = len(tables), 2 * self._columns + 1
        for column, table in tables:
            if not 0 <= column < self._columns or table.ndim != 2 or not table.size:
                raise ValueError("a table of categories does not fit the trees")
            self._width += table.shape[1]
        if tables:
            self._tables = np.concatenate([table.ravel() for _, table in tables])
            self._table_shapes = np.array([(column, *table.shape) for column, table in tables])

    def predict(self, matrix: _InputMatrix) -> Floats:
        """Returns an array of shape (rows,) or (rows, outputs).

        Raises ValueError for a matrix of another width, and IndexError for an unknown category.
        """
        rows = matrix.shape[0]
        if matrix.shape[1] != self._columns:
            raise ValueError("the matrix does not fit the trees")
        work: _Workspace = _take_workspace(min(rows, _LANES) * self._width)
        size = rows * self._outputs
        result = _empty(size)
        scores: _Doubles = work.single_score  # copying one is faster than a view of the result
        if size != 1:
            scores = result
        if rows > _MANY_ROWS:
            with cython.nogil:
                is_scored = self._score(matrix, work, scores)
        else:
            is_scored = self._score(matrix, work, scores)
        if size == 1:
            result[0] = scores[0]
        if len(work.values) == _POOLED_VALUES:
            _idle_workspaces.append(work)
        if not is_scored:
            raise IndexError("a code is not one of the column's categories")
        return result if self._outputs == 1 else result.reshape(rows, self._outputs)

    @cython.cfunc
    @cython.nogil
    @cython.exceptval(check=False)
    def _score(self, matrix: _InputMatrix, work: _Workspace, scores: _Doubles) -> cython.bint:
        """Writes the scores. Returns False for an unknown category."""
        start: cython.Py_ssize_t = 0
        while start < matrix.shape[0]:
            rows = min(_LANES, matrix.shape[0] - start)
            for row in range(rows):
                if not self._expand(matrix, start + row, work, row * self._width):
                    return False
            for output in range(self._outputs):
                self._sum_leaves(work, rows, output)
                for row in range(rows):
                    if self._is_logistic:
                        _apply_logistic(work, row)
                    scores[(start + row) * self._outputs + output] = work.totals[row]
            start += rows
        return True

    @cython.cfunc
    @cython.inline
    @cython.nogil
    @cython.exceptval(check=False)
    def _expand(
        self, matrix: _InputMatrix, row: cython.Py_ssize_t, work: _Workspace, at: cython.Py_ssize_t
    ) -> cython.bint:
        """Writes an expanded row to the values from ``at``. False for an unknown category."""
        high: cython.float = _INF
        for column in range(self._columns):
            value = matrix[row, column]
            work.values[at + column] = value if value == value else high
            work.values[at + self._columns + column] = value if value == value else -high
        at += 2 * self._columns + 1
        work.values[at - 1] = _NAN
        start: cython.Py_ssize_t = 0
        for table in range(self._table_count):
            codes, splits = self._table_shapes[table, 1], self._table_shapes[table, 2]
            code: float = float(matrix[row, self._table_shapes[table, 0]])
            if code != code:  # the last code stands for a missing value
                code = codes - 1
            if not -1 < code < codes:
                return False
            first = start + cython.cast(cython.Py_ssize_t, code) * splits
            for split in range(splits):
                work.values[at + split] = self._tables[first + split]
            at += splits
            start += codes * splits
        return True

    @cython.cfunc
    @cython.nogil
    @cython.exceptval(check=False)
    def _sum_leaves(
        self, work: _Workspace, rows: cython.Py_ssize_t, output: cython.Py_ssize_t
    ) -> cython.void:
        """Adds the base first and then each tree, as XGBoost does. Other orders round otherwise."""
        root = output * self._trees_per_output
        end = root + self._trees_per_output
        for row in range(rows):
            work.totals[row] = self._floats[self._bases_start + output]
        if rows >= min(_LANES // 2, self._trees_per_output):
            # A lane for each row, so that a tree stays in the CPU cache.
            for tree in range(root, end):
                for row in range(rows):
                    work.nodes[row] = tree
                self._descend(work, rows, 0, self._width)
                for row in range(rows):
                    work.totals[row] += self._leaf_score(work.nodes[row])
            return
        while root < end:  # a lane for each tree
            trees = min(_LANES, end - root)
            for row in range(rows):
                for tree in range(trees):
                    work.nodes[tree] = root + tree
                self._descend(work, trees, row * self._width, 0)
                total: cython.float = work.totals[row]  # Cython would infer a double
                for tree in range(trees):
                    total += self._leaf_score(work.nodes[tree])
                work.totals[row] = total
            root += trees

    @cython.cfunc
    @cython.inline
    @cython.nogil
    @cython.exceptval(check=False)
    def _descend(
        self,
        work: _Workspace,
        lanes: cython.Py_ssize_t,
        start: cython.Py_ssize_t,
        stride: cython.Py_ssize_t,
    ) -> cython.void:
        """Moves each lane's node to a leaf. Its row's values begin at ``start + lane * stride``."""
        for _ in range(min(self._depth, _LEVELS_TOGETHER)):
            for lane in range(lanes):
                work.nodes[lane] = self._child(work.nodes[lane], work, start + lane * stride)
        for lane in range(lanes if self._depth > _LEVELS_TOGETHER else 0):
            node = work.nodes[lane]
            for _ in range(_LEVELS_TOGETHER, self._depth):
                child = self._child(node, work, start + lane * stride)
                if child == node:
                    break
                node = child
            work.nodes[lane] = node

    @cython.cfunc
    @cython.inline
    @cython.nogil
    @cython.exceptval(check=False)
    def _child(
        self, node: cython.Py_ssize_t, work: _Workspace, start: cython.Py_ssize_t
    ) -> cython.int:
        value: cython.float = work.values[start + self._ints[3 * node]]
        goes_right: cython.bint = value >= self._floats[3 * node + 2]
        return self._ints[3 * node + 1] + goes_right

    @cython.cfunc
    @cython.inline
    @cython.nogil
    @cython.exceptval(check=False)
    def _leaf_score(self, node: cython.Py_ssize_t) -> cython.float:
        return self._floats[3 * node + 2]


@cython.cfunc
@cython.inline
@cython.nogil
@cython.exceptval(check=False)
def _apply_logistic(work: _Workspace, row: cython.Py_ssize_t) -> cython.void:
    """Replaces a total with its sigmoid, rounding each step as ONNX Runtime does."""
    total: float = float(work.totals[row])
    work.totals[row] = exp(-abs(total))
    work.totals[row] += 1
    work.totals[row] = 1 / work.totals[row]
    if total < 0:
        work.totals[row] = 1 - work.totals[row]
