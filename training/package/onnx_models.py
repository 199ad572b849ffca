"""Adapts the outputs of ONNX models from elsewhere to what a package's runtime expects."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
import onnx
from onnx import TensorProto, helper, numpy_helper

from tondo.features.errors import DamagedData
from tondo.training.package.answer import Answer
from tondo.training.package.onnx_inputs import graph_inputs, require_opset

_ML = "ai.onnx.ml"
_FILLED = "tondo_filled"
_LABELS = ("classlabels_strings", "classlabels_int64s", "classlabels_ints")
_FLOATS = (TensorProto.FLOAT, TensorProto.DOUBLE, TensorProto.FLOAT16)


def class_labels(content: bytes) -> list[Any]:
    """The classes that a model names, in the order of its scores."""
    return _labels(onnx.load_model_from_string(content).graph)


def _labels(graph: Any) -> list[Any]:
    """The classes of the last node that names some, or that looks up the most probable one."""
    constants = {tensor.name: tensor for tensor in graph.initializer}
    winners = {node.output[0] for node in graph.node if node.op_type == "ArgMax"}
    for node in reversed(graph.node):
        for attribute in node.attribute:
            if attribute.name in _LABELS:
                return [text.decode() for text in attribute.strings] or list(attribute.ints)
        is_lookup = node.op_type in ("ArrayFeatureExtractor", "Gather") and len(node.input) == 2
        if is_lookup and node.input[0] in constants and node.input[1] in winners:
            return list(numpy_helper.to_array(constants[node.input[0]]).ravel().tolist())
    return []


def with_scores_last(content: bytes, answer: Answer) -> bytes:
    """The model with its scores as a tensor in its last output, which is what runtimes read.

    Raises DamagedData if it returns classes, but not their probabilities.
    """
    model = onnx.load_model_from_string(content)
    graph, labels = model.graph, [str(label) for label in _labels(model.graph)]
    _remove_maps(graph)
    floats = [each.name for each in graph.output if each.type.tensor_type.elem_type in _FLOATS]
    # With zipmap="columns", skl2onnx names an output for each class by its type and its label.
    by_class = [name for label in labels for name in floats if name[1:] == label]
    by_name = [name for name in answer.names if name in floats and answer.kind == "values"]
    probabilities = [name for name in floats if "prob" in name.lower()]
    wants_probabilities = answer.kind in ("probability", "classes")
    if by_name and len(by_name) == len(answer.names):
        _append_joined(model, by_name)
    elif by_class and len(by_class) == len(labels):
        _append_joined(model, by_class)
    elif floats:
        is_named = wants_probabilities and probabilities
        scores = (
            probabilities[-1] if is_named else "variable" if "variable" in floats else floats[-1]
        )
        outputs = sorted(graph.output, key=lambda output: output.name == scores)
        del graph.output[:]
        graph.output.extend(outputs)
    elif wants_probabilities:
        raise DamagedData(
            "it returns classes, but not their probabilities",
            "Export it with an output of probabilities.",
        )
    return bytes(model.SerializeToString())


def with_classes(content: bytes, indexes: Sequence[int], width: int) -> bytes:
    """The model with only these of its ``width`` scores, in this order.

    A single score is the probability of class 1. Raises DamagedData if a score does not exist.
    """
    if list(indexes) == ([*range(width)] if len(indexes) > 1 else [max(width - 1, 1)]):
        return content
    model = onnx.load_model_from_string(content)
    graph = model.graph
    scores = _append(model, "Cast", [graph.output[-1].name], to=TensorProto.FLOAT)
    if width == 1 and list(indexes) == [0]:
        _append(model, "Sub", [_constant(graph, np.array(1, np.float32)), scores])
    elif max(indexes) < width:
        _append(model, "Gather", [scores, _constant(graph, np.array(indexes, np.int64))], axis=1)
    else:
        raise DamagedData(
            f"it returns {width} numbers for a row, but has {max(indexes) + 1} or more classes",
            "Export it with an output of probabilities.",
        )
    return bytes(model.SerializeToString())


def with_fill(content: bytes, fill: Sequence[float]) -> bytes:
    """The model with a first node that replaces the missing values of each column."""
    model = onnx.load_model_from_string(content)
    graph = model.graph
    (matrix,) = (entry.name for entry in graph_inputs(graph))
    for node in graph.node:
        for place, name in enumerate(node.input):
            if name == matrix:
                node.input[place] = _FILLED
    values = {"imputed_value_floats": list(map(float, fill)), "replaced_value_float": float("nan")}
    imputer = helper.make_node("Imputer", [matrix], [_FILLED], domain=_ML, **values)
    graph.node.insert(0, imputer)
    if all(used.domain != _ML for used in model.opset_import):
        model.opset_import.append(helper.make_opsetid(_ML, 1))
    return bytes(model.SerializeToString())


def fill_of(content: bytes) -> list[float]:
    """The values that ``with_fill`` has put into a model; empty if it has not."""
    first = onnx.load_model_from_string(content).graph.node[0]
    attributes = first.attribute if list(first.output) == [_FILLED] else ()
    return [value for attribute in attributes for value in attribute.floats]


def _remove_maps(graph: Any) -> None:
    """Returns the scores themselves where the model would return a dictionary for each row."""
    for node in [node for node in graph.node if node.op_type == "ZipMap"]:
        graph.node.remove(node)
        for output in graph.output:
            if output.name == node.output[0]:
                output.CopyFrom(_floats(node.input[0]))


def _append_joined(model: Any, outputs: Sequence[str]) -> None:
    """Adds an output with these outputs as its columns."""
    column = _constant(model.graph, np.array([-1, 1], np.int64))
    floats = [_append(model, "Cast", [name], to=TensorProto.FLOAT) for name in outputs]
    _append(model, "Concat", [_append(model, "Reshape", [name, column]) for name in floats], axis=1)


def _append(model: Any, operator: str, inputs: Sequence[str], **attributes: Any) -> str:
    """Adds a node whose result replaces the last output, and returns the name of that result."""
    name = f"tondo_scores_{len(model.graph.node)}"
    model.graph.node.append(helper.make_node(operator, list(inputs), [name], **attributes))
    model.graph.output[-1].CopyFrom(_floats(name))
    require_opset(model)
    return name


def _constant(graph: Any, values: Any) -> str:
    name = f"tondo_constant_{len(graph.initializer)}"
    graph.initializer.append(numpy_helper.from_array(values, name))
    return name


def _floats(name: str) -> Any:
    return helper.make_tensor_value_info(name, TensorProto.FLOAT, None)
