"""Checks that an ONNX model is self-contained and has bounded time and memory use.

Loops and operators that can create arbitrarily large tensors are rejected, because a single row
could then block a replica.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np
import onnx
from google.protobuf.message import DecodeError

from tondo.features.errors import DamagedData
from tondo.training.package.arrays import Ints
from tondo.training.package.reasons import summarize_error
from tondo.training.package.structure.forest import LEAF, check_splits, count_reachable

_STANDARD_OPS = """
Abs Add And ArgMax ArgMin BatchNormalization Cast Ceil Clip Concat Constant Div Dropout Elu
Equal Erf Exp Flatten Floor Gather Gelu Gemm Greater GreaterOrEqual HardSigmoid HardSwish
Identity IsInf IsNaN LayerNormalization LeakyRelu Less LessOrEqual Log LogSoftmax MatMul Max
Mean Min Mish Mul Neg Not Or PRelu Pow Reciprocal ReduceL2 ReduceLogSumExp ReduceMax ReduceMean
ReduceMin ReduceProd ReduceSum Relu Reshape Round Selu Shape Sigmoid Sign Slice Softmax
Softplus Softsign Split Sqrt Squeeze Sub Sum Tanh Transpose Unsqueeze Where Xor
"""
_ML_OPS = """
ArrayFeatureExtractor Binarizer CategoryMapper FeatureVectorizer Imputer LabelEncoder
LinearClassifier LinearRegressor Normalizer OneHotEncoder Scaler SVMClassifier SVMRegressor
TreeEnsembleClassifier TreeEnsembleRegressor ZipMap
"""
_OPERATORS = {
    "": frozenset(_STANDARD_OPS.split()),
    "ai.onnx": frozenset(_STANDARD_OPS.split()),
    "ai.onnx.ml": frozenset(_ML_OPS.split()),
}
"""The allowed operators by domain. The first two names mean the same domain."""
_ID_LIMIT = 1 << 31
"""The exclusive upper bound for tree and node IDs."""


def check_onnx(content: bytes, columns: int) -> None:
    """Raises DamagedData if an ONNX model is corrupt or uses disallowed features."""
    try:
        model = onnx.load_model_from_string(content)
    except DecodeError as error:
        raise DamagedData("the file is truncated or not an ONNX model") from error
    if model.functions or model.training_info or not model.graph.node:
        raise DamagedData("the model must contain operators and no functions or training graph")
    _check_input(model.graph, columns)
    for tensor in _iter_tensors(model.graph):
        _check_tensor(tensor)
    widths = _infer_widths(model, columns)
    for node in model.graph.node:
        # Where the width is not known, ONNX Runtime compares it with the trees when it predicts.
        _check_node(node, widths.get(node.input[0] if node.input else "", _ID_LIMIT))


def _infer_widths(model: Any, columns: int) -> dict[str, int]:
    """Returns the column count of each tensor whose shape can be inferred."""
    model_copy = onnx.ModelProto()
    model_copy.CopyFrom(model)
    del model_copy.graph.value_info[:]  # do not trust the shapes that the file declares
    model_copy.graph.input[0].type.tensor_type.shape.dim[1].dim_value = columns
    try:
        inferred_model = onnx.shape_inference.infer_shapes(model_copy, data_prop=True)
    except (onnx.shape_inference.InferenceError, RuntimeError) as error:
        raise DamagedData(f"shape inference failed: {summarize_error(error)}") from error
    values = (*inferred_model.graph.input, *inferred_model.graph.value_info)
    shapes = ((info.name, info.type.tensor_type.shape.dim) for info in values)
    return {
        name: dims[1].dim_value for name, dims in shapes if len(dims) == 2 and dims[1].dim_value
    }


def _check_input(graph: Any, columns: int) -> None:
    constants = {tensor.name for tensor in graph.initializer}
    inputs = [entry for entry in graph.input if entry.name not in constants]
    if len(inputs) != 1:
        raise DamagedData(f"the model has {len(inputs)} inputs, expected a single matrix")
    tensor_type = inputs[0].type.tensor_type
    sizes = [size.dim_value for size in tensor_type.shape.dim]
    if (
        tensor_type.elem_type not in (onnx.TensorProto.FLOAT, onnx.TensorProto.DOUBLE)
        or len(sizes) != 2
    ):
        raise DamagedData("the model's input is not a matrix of floats")
    if sizes[0] > 0 or sizes[1] not in (0, columns):
        raise DamagedData(
            f"the input shape is {sizes[0] or 'any'} × {sizes[1]}, expected any × {columns}"
        )


def _iter_tensors(graph: Any) -> Iterator[Any]:
    yield from graph.initializer
    for sparse_tensor in graph.sparse_initializer:
        raise DamagedData(f"tensor {sparse_tensor.values.name!r} is sparse, which is not supported")
    for node in graph.node:
        for attribute in node.attribute:
            if attribute.HasField("sparse_tensor") or attribute.sparse_tensors:
                raise DamagedData(f"{node.op_type} has a sparse tensor, which is not supported")
            yield from attribute.tensors
            if attribute.HasField("t"):
                yield attribute.t


def _check_tensor(tensor: Any) -> None:
    if tensor.external_data or tensor.data_location != onnx.TensorProto.DEFAULT:
        raise DamagedData(
            f"tensor {tensor.name!r} is stored in another file",
            "Save the model as one file: onnx.save(model, path, save_as_external_data=False).",
        )
    size = math.prod(tensor.dims)
    try:
        is_valid = 0 <= size <= tensor.ByteSize() * 8
        is_valid = is_valid and onnx.numpy_helper.to_array(tensor).size == size
    except ValueError, TypeError, KeyError:
        is_valid = False
    if not is_valid:
        raise DamagedData(
            f"tensor {tensor.name!r} does not have the {size} values that it declares"
        )


def _check_node(node: Any, columns: int) -> None:
    if node.op_type not in _OPERATORS.get(node.domain, ()):
        raise DamagedData(
            f"operator {node.op_type} is not allowed",
            "Export the model without it, or import a scikit-learn model as a joblib file.",
        )
    attributes = {attribute.name: attribute for attribute in node.attribute}
    if any(value.HasField("g") or value.graphs for value in attributes.values()):
        raise DamagedData(f"{node.op_type} has a subgraph, which is not supported")
    if node.op_type.startswith("TreeEnsemble"):
        _check_ensemble(attributes, columns)


def _check_ensemble(attributes: Mapping[str, Any], columns: int) -> None:
    """Raises DamagedData if the trees have cycles, unreachable nodes or unknown columns."""
    tree_ids, node_ids = (
        _int_attribute(attributes, "nodes_treeids"),
        _int_attribute(attributes, "nodes_nodeids"),
    )
    modes = np.array(attributes["nodes_modes"].strings)
    names = ("nodes_truenodeids", "nodes_falsenodeids", "nodes_featureids")
    true_ids, false_ids, split_columns = (_int_attribute(attributes, name) for name in names)
    if (
        len({len(part) for part in (tree_ids, node_ids, modes, true_ids, false_ids, split_columns)})
        != 1
    ):
        raise DamagedData("the tree ensemble's node attributes differ in length")
    keys = tree_ids * _ID_LIMIT + node_ids
    if len(np.unique(keys)) != len(keys):
        raise DamagedData("the model's trees have duplicate nodes")
    left, right = (
        np.where(modes == b"LEAF", LEAF, _find_indexes(keys, tree_ids * _ID_LIMIT + child_ids))
        for child_ids in (true_ids, false_ids)
    )
    roots = np.flatnonzero(np.append(True, np.diff(tree_ids) != 0)) if len(tree_ids) else tree_ids
    if count_reachable(left, right, roots) != len(left):
        raise DamagedData("the model's trees have unreachable nodes")
    check_splits(left, split_columns, columns)


def _find_indexes(keys: Ints, targets: Ints) -> Ints:
    """Returns each target's index in ``keys``, or ``len(keys)`` if it is not found."""
    order = np.argsort(keys)
    positions = np.minimum(np.searchsorted(keys, targets, sorter=order), len(keys) - 1)
    return np.where(keys[order[positions]] == targets, order[positions], len(keys))


def _int_attribute(attributes: Mapping[str, Any], name: str) -> Ints:
    """Reads an attribute with one integer per node. Raises DamagedData if one is out of range."""
    array = np.array(attributes[name].ints, dtype=np.int64)
    if array.size and not 0 <= array.min() <= array.max() < _ID_LIMIT:
        raise DamagedData(f"values of attribute {name} are out of range")
    return array
