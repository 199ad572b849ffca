"""Proves from an ONNX graph that no row can affect the scores of another.

Trying sample rows is not enough: a graph may mix rows only for rare values. So every tensor that
derives from the input must have one axis along which its rows lie, through operators that are known
not to work across that axis. The axis may move, as for a recurrent layer, and merge with others, as
with the heads of attention. An unknown operator or shape means that nothing is proven.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from tondo.training.package.structure.onnx_graphs import captured_names, subgraphs
from tondo.training.package.structure.onnx_shapes import Shapes

_ROWS = 10_007
"""The batch size for shape inference: a prime that no other dimension is likely to have."""
MAX_PROVEN_ROWS = 8_192
"""The largest batch that a proof covers. Beyond ``_ROWS``, a slice might begin to drop rows."""
_ELEMENTWISE = frozenset({
    "Abs", "Acos", "Acosh", "Add", "And", "Asin", "Asinh", "Atan", "Atanh", "Binarizer", "BitShift",
    "BitwiseAnd", "BitwiseNot", "BitwiseOr", "BitwiseXor", "Cast", "CategoryMapper", "Ceil", "Celu",
    "Clip", "Concat", "Cos", "Cosh", "Div", "Elu", "Equal", "Erf", "Exp", "Expm1", "Floor", "Gelu",
    "Greater", "GreaterOrEqual", "HardSigmoid", "HardSwish", "Identity", "IsInf", "IsNaN",
    "LabelEncoder", "LeakyRelu", "Less", "LessOrEqual", "Log", "Log1p", "Max", "Mean", "Min",
    "Mish", "Mod", "Mul", "Neg", "Not", "Or", "PRelu", "Pow", "Reciprocal", "Relu", "Round", "Selu",
    "Shrink", "Sigmoid", "Sign", "Sin", "Sinh", "Softplus", "Softsign", "Sqrt", "Sub", "Sum",
    "Swish", "Tan", "Tanh", "ThresholdedRelu", "Where", "Xor",
})  # fmt: skip
_EVIDENT_FROM_SHAPE = frozenset({
    "ArgMax", "ArgMin", "DequantizeLinear", "Expand", "OneHot", "OneHotEncoder", "QuantizeLinear",
    "ReduceL1", "ReduceL2", "ReduceLogSum", "ReduceLogSumExp", "ReduceMax", "ReduceMean",
    "ReduceMin", "ReduceProd", "ReduceSum", "ReduceSumSquare", "Split", "Squeeze", "Tile",
    "Transpose", "Unsqueeze",
})  # fmt: skip
"""Operators that would change the length of the rows' axis if they worked across it."""
_ROWS_FIRST = frozenset({
    "ArrayFeatureExtractor", "AveragePool", "BatchNormalization", "Conv", "ConvTranspose",
    "GlobalAveragePool", "GlobalMaxPool", "GroupNormalization", "Imputer", "InstanceNormalization",
    "LinearClassifier", "LinearRegressor", "MaxPool", "Normalizer", "SVMClassifier", "SVMRegressor",
    "Scaler", "TreeEnsemble", "TreeEnsembleClassifier", "TreeEnsembleRegressor",
})  # fmt: skip
"""Operators that treat the first of several axes as the batch."""
_SOFTMAXES = ("Hardmax", "LogSoftmax", "Softmax")
_SINGLE_AXIS_SOFTMAX_OPSET = 13
_SIZE_INPUTS = {"ConstantOfShape": 0, "Expand": 1, "Reshape": 1, "Tile": 1}
"""The input in which an operator may receive the number of rows."""
_SIZE_MOVES = ("Gather", "Identity", "Reshape", "Slice", "Squeeze", "Unsqueeze")


class _Layout(NamedTuple):
    """Where a tensor has its rows: position ``i`` along ``axis`` is in row ``i // run % rows``."""

    axis: int
    length: int
    run: int


class _Unproven(Exception):
    """Raised for a node that may mix rows."""


def prove_rows_apart(model: Any) -> int | None:
    """Proves that a model with inlined functions scores each row on its own.

    Returns the most values per row that it holds at a time, or None if there is no proof.
    """
    graph = model.graph
    weights = {tensor.name for tensor in graph.initializer}
    (matrix,) = (each for each in graph.input if each.name not in weights)
    try:
        flow = _RowFlow(model, matrix)
        nodes = _nodes_behind(graph.output[-1].name, graph.node)
        flow.follow(graph.initializer, nodes)
        if flow.layouts[graph.output[-1].name] != (0, _ROWS, 1):
            return None
        return flow.peak_values(nodes) // _ROWS
    except Exception:  # the library's errors have no common base class
        return None


def _nodes_behind(output: str, nodes: Sequence[Any]) -> list[Any]:
    """Returns the nodes that an output needs, in order. Other outputs are never used."""
    needed, found = {output}, []
    for node in reversed(nodes):
        if needed.intersection(node.output):
            needed.update(node.input, captured_names(node))
            found.append(node)
    return found[::-1]


def _require(condition: object) -> None:
    if not condition:
        raise _Unproven


def _counts_rows(values: Any) -> Any:
    return (values != 0) & (values % _ROWS == 0)


class _RowFlow:
    """Tracks which tensors hold rows, and which hold multiples of the number of rows."""

    def __init__(self, model: Any, matrix: Any) -> None:
        sized_matrix = type(matrix)()
        sized_matrix.CopyFrom(matrix)
        rows, _ = sized_matrix.type.tensor_type.shape.dim
        _require(rows.dim_value <= 0)
        rows.dim_value = _ROWS
        self._shapes = Shapes(model, sized_matrix)
        self._sizes = set[str]()
        self.layouts = {matrix.name: _Layout(0, _ROWS, 1)}

    def follow(self, initializers: Sequence[Any], nodes: Sequence[Any]) -> None:
        """Records the outputs of the nodes. Raises an exception unless all keep rows apart."""
        for tensor in initializers:
            self._shapes.add_constant(tensor.name, tensor)
        for node in nodes:
            if node.op_type == "If":
                self._follow_branch(node)
                continue
            _require(not any(subgraphs(node.attribute)))
            self._shapes.add_node(node)
            # CastLike uses only the type of its second input.
            inputs = node.input[: 1 if node.op_type == "CastLike" else None]
            if node.op_type != "Shape" and not self.layouts.keys().isdisjoint(inputs):
                self._follow_rows(node, inputs)
            elif node.op_type == "Shape" or not self._sizes.isdisjoint(inputs):
                self._follow_size(node)

    def peak_values(self, nodes: Sequence[Any]) -> int:
        """Counts the values in the tensors of rows that are needed at the same time."""
        needed, peak = set[str](), 0
        for node in reversed(nodes):
            needed.update(n for n in (*node.input, *node.output) if n in self.layouts)
            peak = max(peak, sum(math.prod(self._shapes.of(name)) for name in needed))
            needed.difference_update(node.output)
        return peak

    def _follow_branch(self, node: Any) -> None:
        """Follows an If that does not depend on the input, such as one on a tensor's rank."""
        name = "then_branch" if self._shapes.values[node.input[0]].item() else "else_branch"
        (branch,) = (each.g for each in node.attribute if each.name == name)
        results = [
            type(node)(op_type="Identity", input=[result.name], output=[output])
            for result, output in zip(branch.output, node.output, strict=True)
        ]
        self.follow(branch.initializer, [*branch.node, *results])

    def _follow_size(self, node: Any) -> None:
        """Allows only arithmetic whose result is proportional to the batch size, or constant."""
        operator, output = node.op_type, node.output[0]
        positions = {index for index, name in enumerate(node.input) if name in self._sizes}
        if operator != "Reshape" and positions == {_SIZE_INPUTS.get(operator)}:
            # The same constant for every row, such as the first state of a recurrent layer.
            axis, length = self._find_rows(output)
            source_shape = self._shapes.of(node.input[0])
            _require(length == _ROWS and not any(map(_counts_rows, source_shape)))
            self.layouts[output] = _Layout(axis, length, 1)
            return
        value, inputs = self._shapes.values[output], [*map(self._shapes.values.get, node.input)]
        if operator == "Equal":  # with -1, which stands for a dimension that is kept
            left, right = np.broadcast_arrays(*map(self._shapes.values.__getitem__, node.input))
            is_fixed = (left == right) & (len(positions) == 2) | (np.minimum(left, right) <= 0)
            _require((is_fixed | ~(_counts_rows(left) | _counts_rows(right))).all())
            return
        is_proportional = operator in ("Concat", "Mul", "Shape", "Where") or (
            operator in (*_SIZE_MOVES, "Cast", "Div") and positions == {0}
        )
        _require(is_proportional and value.dtype == np.int64)
        if operator == "Div":
            _require(not _counts_rows(inputs[1]).any())
        if _counts_rows(value).any():
            _require((value[_counts_rows(value)] > 0).all())
            self._sizes.add(output)

    def _follow_rows(self, node: Any, inputs: Sequence[str]) -> None:
        rows = {i: self.layouts[name] for i, name in enumerate(inputs) if name in self.layouts}
        for index, name in enumerate(inputs):
            if name in self._sizes:
                _require(index == _SIZE_INPUTS.get(node.op_type))
            elif name and index not in rows:  # a constant must not have a value for each position
                _require(not any(map(_counts_rows, self._shapes.of(name))))
        (length, run), *other_layouts = {layout[1:] for layout in rows.values()}
        _require(not other_layouts)
        if node.op_type in ("Flatten", "Reshape"):
            _require(set(rows) == {0})
            stride = run * math.prod(self._shapes.of(inputs[0])[rows[0].axis + 1 :])
            axis, length = self._find_rows(node.output[0])
            run, rest = divmod(stride, math.prod(self._shapes.of(node.output[0])[axis + 1 :]))
            _require(not rest and length % (run * _ROWS) == 0)
        else:
            _require(self._is_per_row(node, {i: layout.axis for i, layout in rows.items()}))
        for name in filter(None, node.output):
            # If two inputs had their rows on different axes, the output would have both.
            self.layouts[name] = layout = _Layout(*self._find_rows(name), run)
            _require(layout.length == length)

    def _find_rows(self, name: str) -> tuple[int, int]:
        """Returns the index and length of the only axis that grows with the batch."""
        ((axis, length),) = (
            each for each in enumerate(self._shapes.of(name)) if _counts_rows(each[1])
        )
        return axis, length

    def _is_per_row(self, node: Any, axes: Mapping[int, int]) -> bool:
        """Whether a node leaves alone the axis along which each input in ``axes`` has its rows."""
        options = {each.name: each.i for each in node.attribute}
        ranks = {index: len(self._shapes.of(node.input[index])) for index in axes}
        match node.op_type:
            case operator if operator in _ELEMENTWISE or operator == "CastLike":
                return True
            case "MatMul":  # sums over the last axis on the left, and the one before on the right
                return all(axis != max(ranks[i] - 1 - i, 0) for i, axis in axes.items())
            case "Gemm":
                left = {0: int(bool(options.get("transA")))}
                return axes == left or (axes == left | {2: 0} and ranks[2] == 2)
            case "Gather":  # columns of the rows, or an embedding lookup
                return 0 not in axes or axes[0] != options.get("axis", 0) % ranks[0]
            case "GatherElements":
                return (
                    set(axes) == {0, 1} and axes[0] == axes[1] != options.get("axis", 0) % ranks[0]
                )
            case "GatherND":
                is_lookup = set(axes) == {1} and axes[1] < ranks[1] - 1
                return is_lookup or axes.get(0) == axes.get(1, -1) < options.get("batch_dims", 0)
            case "GRU" | "LSTM" | "RNN":
                batch = 0 if options.get("layout") else 1
                return axes.items() <= {0: batch, 4: 0, 5: batch, 6: batch}.items()
            case "Attention":  # a mask of lower rank has no batch axis
                return {0, 1, 2} <= set(axes) and not any(axes.values()) and ranks.get(3, 4) == 4
            case _:
                return set(axes) == {0} and self._spares_axis(node, options, axes[0], ranks[0])

    def _spares_axis(self, node: Any, options: Mapping[str, int], axis: int, rank: int) -> bool:
        """Whether a node does not work across an axis of its first input."""
        values = self._shapes.values
        match node.op_type:
            case operator if operator in _ROWS_FIRST:
                # The indexes that MaxPool can return count from the start of the batch.
                has_indexes = operator == "MaxPool" and len(node.output) > 1
                return axis == 0 and rank > 1 and not (has_indexes or options.get("training_mode"))
            case operator if operator in _SOFTMAXES and (
                self._shapes.opsets[""] < _SINGLE_AXIS_SOFTMAX_OPSET
            ):
                return axis < options.get("axis", 1) % rank
            case operator if operator in (*_SOFTMAXES, "LpNormalization", "TopK"):
                return axis != options.get("axis", -1) % rank
            case "LayerNormalization" | "RMSNormalization":
                return axis < options.get("axis", -1) % rank
            case "CumProd" | "CumSum":
                return bool(axis != values[node.input[1]].item() % rank)
            case "Dropout":
                return not any(values[name] for name in node.input[2:] if name)
            case "Pad":
                return not any(node.input[3:]) and not values[node.input[1]][axis::rank].any()
            case "Slice":  # a negative step could reverse the rows
                if not any(node.input[4:]):
                    return True
                steps = values[node.input[4]]
                axes = values[node.input[3]] if node.input[3] else np.arange(len(steps))
                return bool((steps[axes % rank == axis] == 1).all())
            case "Trilu":
                return axis < rank - 2
            case operator:
                return operator in _EVIDENT_FROM_SHAPE
