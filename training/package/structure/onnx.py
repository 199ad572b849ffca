"""Checks that an ONNX model is self-contained, uses only standard operators and has sound trees.

Time and memory can depend on a request's values, so the runtime limits them instead.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np
import onnx
from google.protobuf.message import DecodeError

from tondo.features.errors import DamagedData
from tondo.features.values.distinct import sorted_distinct
from tondo.training.package.arrays import Ints
from tondo.training.package.reasons import summarize_error
from tondo.training.package.structure.forest import LEAF, check_splits, count_reachable
from tondo.training.package.structure.onnx_graphs import (
    all_graphs,
    all_nodes,
    strip_for_analysis,
)

_STANDARD_DOMAINS = {"": "", "ai.onnx": "", "ai.onnx.ml": "ai.onnx.ml"}
"""The standard domains, and the name under which the library knows each."""
_RUNTIME_DOMAINS = ("ai.onnx", "com.microsoft", "com.ms.", "org.pytorch.aten")
"""Prefixes of the domains in which ONNX Runtime prefers its own operator to a local function."""
_ID_LIMIT = 1 << 31
"""The exclusive upper bound for tree and node IDs."""


def check_onnx(content: bytes, columns: int) -> None:
    """Raises DamagedData if an ONNX model is corrupt or uses disallowed features."""
    try:
        model = onnx.load_model_from_string(content)
    except DecodeError as error:
        raise DamagedData("the file is truncated or not an ONNX model") from error
    if model.training_info or not model.graph.node:
        raise DamagedData("the model must contain operators and no training graph")
    _check_input(model.graph, columns)
    _check_operators(model)
    for tensor in _iter_tensors(model):
        _check_tensor(tensor)
    # A function can take its trees from the attributes of each call.
    _check_trees(strip_for_analysis(model), columns)


def _check_operators(model: Any) -> None:
    """Raises DamagedData naming every operator that is neither standard nor a local function."""
    functions = {
        (function.domain, function.name)
        for function in model.functions
        if function.domain and not str(function.domain).startswith(_RUNTIME_DOMAINS)
    }
    operators = {(node.domain, node.op_type) for node in all_nodes(model)} - functions
    if names := sorted(
        f"{domain}.{name}".removeprefix(".")
        for domain, name in operators
        if domain not in _STANDARD_DOMAINS or not onnx.defs.has(name, _STANDARD_DOMAINS[domain])
    ):
        raise DamagedData(
            f"the model has operators that are not standard ONNX: {', '.join(names)}",
            "Export it without custom operators and before optimizing it for a runtime, or load "
            "it in a custom_model class.",
        )


def _check_trees(model: Any, columns: int) -> None:
    ensembles = [node for node in all_nodes(model) if node.op_type in _TREE_CHECKS]
    widths = _infer_widths(model, columns) if ensembles else {}
    for node in ensembles:
        if any(attribute.ref_attr_name for attribute in node.attribute):
            raise DamagedData("the model's trees are in a function of another opset")
        # Where the width is not known, ONNX Runtime compares it with the trees when it predicts.
        width = widths.get(node.input[0] if node.input else "", _ID_LIMIT)
        _TREE_CHECKS[node.op_type]({each.name: each for each in node.attribute}, width)


def _infer_widths(model: Any, columns: int) -> dict[str, int]:
    """Returns the column count of each tensor of the main graph whose shape can be inferred."""
    del model.graph.value_info[:]  # do not trust the shapes that the file declares
    model.graph.input[0].type.tensor_type.shape.dim[1].dim_value = columns
    try:
        inferred_model = onnx.shape_inference.infer_shapes(model, data_prop=True)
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


def _iter_tensors(model: Any) -> Iterator[Any]:
    for graph in all_graphs(model):
        if isinstance(graph, onnx.FunctionProto):
            yield from _attribute_tensors(graph.name, graph.attribute_proto)
        else:
            yield from graph.initializer
            for tensor in graph.sparse_initializer:
                name = tensor.values.name
                raise DamagedData(f"tensor {name!r} is sparse, which is not supported")
        for node in graph.node:
            yield from _attribute_tensors(node.op_type, node.attribute)


def _attribute_tensors(operator: str, attributes: Any) -> Iterator[Any]:
    for attribute in attributes:
        if attribute.HasField("sparse_tensor") or attribute.sparse_tensors:
            raise DamagedData(f"{operator} has a sparse tensor, which is not supported")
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
    if len(sorted_distinct(keys)) != len(keys):
        raise DamagedData("the model's trees have duplicate nodes")
    left, right = (
        np.where(modes == b"LEAF", LEAF, _find_indexes(keys, tree_ids * _ID_LIMIT + child_ids))
        for child_ids in (true_ids, false_ids)
    )
    roots = np.flatnonzero(np.append(True, np.diff(tree_ids) != 0)) if len(tree_ids) else tree_ids
    if count_reachable(left, right, roots) != len(left):
        raise DamagedData("the model's trees have unreachable nodes")
    check_splits(left, split_columns, columns)


def _check_indexed_ensemble(attributes: Mapping[str, Any], columns: int) -> None:
    """Checks the newer TreeEnsemble, whose splits refer to other splits or to leaves by index."""
    split_columns = _int_attribute(attributes, "nodes_featureids")
    split_count, leaf_count = len(split_columns), len(attributes["leaf_targetids"].ints)
    children: list[Ints] = []
    for branch in ("true", "false"):
        indexes = _int_attribute(attributes, f"nodes_{branch}nodeids")
        is_leaf = _int_attribute(attributes, f"nodes_{branch}leafs") != 0
        if not len(indexes) == len(is_leaf) == split_count:
            raise DamagedData("the tree ensemble's node attributes differ in length")
        if (indexes >= np.where(is_leaf, leaf_count, split_count)).any():
            raise DamagedData("a tree node has a child that does not exist")
        # Splits may share a leaf, so each branch gets one of its own, after the splits.
        own_leaves = np.arange(split_count) + split_count * (len(children) + 1)
        leaves = np.full(2 * split_count, LEAF)
        children.append(np.concatenate([np.where(is_leaf, own_leaves, indexes), leaves]))
    roots = _int_attribute(attributes, "tree_roots")
    if (roots >= split_count).any():
        raise DamagedData("a tree has a root that does not exist")
    left, right = children
    count_reachable(left, right, roots)
    check_splits(left[:split_count], split_columns, columns)


_TREE_CHECKS = {
    "TreeEnsemble": _check_indexed_ensemble,
    "TreeEnsembleClassifier": _check_ensemble,
    "TreeEnsembleRegressor": _check_ensemble,
}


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
