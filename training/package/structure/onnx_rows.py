"""Proves from an ONNX graph that no row can affect the scores of another.

Trying sample rows is not enough: a graph may mix rows only for rare values. So every tensor that
derives from the input must keep the rows on its first axis, through operators that are known not to
work across that axis. An unknown operator or shape means that nothing is proven.
"""

from __future__ import annotations

from typing import Any

import onnx

_ROWS = 10_007
"""The batch size for shape inference: a prime that no other dimension is likely to have."""
_ELEMENTWISE = frozenset({
    "Abs", "Add", "And", "Binarizer", "Cast", "Ceil", "Celu", "Clip", "Concat", "Cos", "Div", "Elu",
    "Equal", "Erf", "Exp", "Floor", "Gelu", "Greater", "GreaterOrEqual", "HardSigmoid", "HardSwish",
    "Identity", "IsInf", "IsNaN", "LabelEncoder", "LeakyRelu", "Less", "LessOrEqual", "Log", "Max",
    "Mean", "Min", "Mish", "Mod", "Mul", "Neg", "Not", "Or", "PRelu", "Pow", "Reciprocal", "Relu",
    "Round", "Selu", "Sigmoid", "Sign", "Sin", "Softplus", "Softsign", "Sqrt", "Sub", "Sum", "Tanh",
    "Where", "Xor",
})  # fmt: skip
_EVIDENT_FROM_SHAPE = frozenset({
    "ArgMax", "ArgMin", "DequantizeLinear", "Flatten", "OneHotEncoder", "QuantizeLinear",
    "ReduceL1", "ReduceL2", "ReduceMax", "ReduceMean", "ReduceMin", "ReduceProd", "ReduceSum",
    "Reshape", "Split", "Squeeze", "Transpose", "Unsqueeze",
})  # fmt: skip
"""Operators that would change the first dimension if they worked across rows."""
_PER_ROW = frozenset({
    "ArrayFeatureExtractor", "AveragePool", "BatchNormalization", "Conv", "Gemm",
    "GlobalAveragePool", "GlobalMaxPool", "Imputer", "LayerNormalization", "LinearClassifier",
    "LinearRegressor", "LogSoftmax", "MaxPool", "Normalizer", "SVMClassifier", "SVMRegressor",
    "Scaler", "Softmax", "TreeEnsembleClassifier", "TreeEnsembleRegressor",
})  # fmt: skip
"""Operators that work within the rows of a matrix, unless an attribute says otherwise."""


def keeps_rows_apart(content: bytes) -> bool:
    """Whether a serialized ONNX model provably scores each row on its own."""
    model = onnx.load_model_from_string(content)
    weights = {tensor.name for tensor in model.graph.initializer}
    (matrix, *other_inputs) = (each for each in model.graph.input if each.name not in weights)
    dimensions = matrix.type.tensor_type.shape.dim
    if other_inputs or not dimensions or dimensions[0].dim_value > 0:
        return False
    dimensions[0].dim_value = _ROWS
    del model.graph.value_info[:]  # declared shapes may be wrong
    for output in model.graph.output:
        output.type.tensor_type.ClearField("shape")
    try:
        graph = onnx.shape_inference.infer_shapes(model, data_prop=True).graph
    except Exception:  # the library's errors have no common base class
        return False
    return all(map(_RowFlow(graph, matrix.name).follow, _nodes_behind_scores(graph)))


def _nodes_behind_scores(graph: Any) -> list[Any]:
    """Returns the nodes that the last output needs, in order. Other outputs are never used."""
    needed, nodes = {graph.output[-1].name}, []
    for node in reversed(graph.node):
        if needed.intersection(node.output):
            needed.update(node.input)
            nodes.append(node)
    return nodes[::-1]


class _RowFlow:
    """Tracks which tensors hold rows, and which derive from the number of rows."""

    def __init__(self, graph: Any, input_name: str) -> None:
        self._shapes = {
            value.name: [each.dim_value for each in value.type.tensor_type.shape.dim]
            for value in (*graph.input, *graph.value_info, *graph.output)
        }
        self._constants = {tensor.name: tensor for tensor in graph.initializer}
        self._rows, self._sizes = {input_name}, set[str]()

    def follow(self, node: Any) -> bool:
        """Records a node's outputs, and returns whether it keeps rows apart."""
        if any(each.HasField("g") or each.graphs for each in node.attribute):
            return False  # a subgraph can read any tensor
        if node.op_type == "Constant" and node.attribute[0].HasField("t"):
            self._constants[node.output[0]] = node.attribute[0].t
        uses_size = not self._sizes.isdisjoint(node.input)
        if node.op_type == "Shape" or self._rows.isdisjoint(node.input):
            if uses_size or node.op_type == "Shape":
                self._sizes.update(node.output)
            return True
        if uses_size and node.op_type != "Reshape":
            return False
        outputs = [name for name in node.output if name]
        self._rows.update(outputs)
        shapes = [self._shapes.get(name, []) for name in outputs]
        has_rows_first = all(s[:1] == [_ROWS] and _ROWS not in s[1:] for s in shapes)
        return has_rows_first and self._is_per_row(node, len(shapes[0]))

    def _is_per_row(self, node: Any, output_rank: int) -> bool:
        operator, options = node.op_type, {each.name: each.i for each in node.attribute}
        ranks = {i: len(self._shapes[n]) for i, n in enumerate(node.input) if n in self._rows}
        is_aligned = set(ranks.values()) == {output_rank}
        if node.domain not in ("", "ai.onnx", "ai.onnx.ml"):
            return False
        if operator in _ELEMENTWISE:
            return is_aligned
        if operator == "MatMul":
            return is_aligned and output_rank > 2 if 1 in ranks else ranks[0] >= max(output_rank, 2)
        if operator == "Gather":  # columns of the rows, or an embedding lookup
            axis = options.get("axis", 0)
            return len(ranks) == 1 and bool(axis % ranks[0] if 0 in ranks else axis == 0)
        if set(ranks) != {0}:
            return False
        if operator == "Slice":
            return all(map(self._is_positive, node.input[4:]))  # other steps could reverse the rows
        if operator in _PER_ROW:
            uses_batch = options.get("transA") or options.get("training_mode")
            return not uses_batch and bool(options.get("axis", -1) % ranks[0])
        return operator in _EVIDENT_FROM_SHAPE

    def _is_positive(self, name: str) -> bool:
        tensor = self._constants.get(name)
        return tensor is not None and bool((onnx.numpy_helper.to_array(tensor) > 0).all())
