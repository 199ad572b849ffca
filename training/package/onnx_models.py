"""Adapts ONNX models from elsewhere to what a package's runtime expects."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
import onnx
from google.protobuf.message import DecodeError
from onnx import TensorProto, helper, numpy_helper

from tondo.features.errors import DamagedData
from tondo.training.package.answer import Answer

_ML = "ai.onnx.ml"
_LABELS = ("classlabels_strings", "classlabels_int64s", "classlabels_ints")
_MATRIX = "tondo_matrix"


def named_inputs(content: bytes) -> list[str]:
    """The names of the columns, if each is an input; empty for any other file."""
    try:
        inputs = _inputs(onnx.load_model_from_string(content).graph)
    except DecodeError:
        return []  # the check of its structure says so
    return [entry.name for entry in inputs] if len(inputs) > 1 else []


def with_one_input(content: bytes) -> bytes:
    """The model with one float32 matrix, whose columns are its inputs in their order.

    Models with one input, and damaged ones, stay as they are. Raises DamagedData if an input cannot
    hold missing values.
    """
    if not named_inputs(content):
        return content
    model = onnx.load_model_from_string(content)
    graph, nodes = model.graph, []
    inputs = _inputs(graph)
    for place, column in enumerate(inputs):
        kind = column.type.tensor_type.elem_type
        if kind not in (TensorProto.FLOAT, TensorProto.DOUBLE):
            raise DamagedData(
                f"its input {column.name!r} is not a floating-point number, so no value may be "
                "missing",
                "Export the model with inputs of type float.",
            )
        index, values = f"{_MATRIX}_{place}", f"{_MATRIX}_column_{place}"
        graph.initializer.append(helper.make_tensor(index, TensorProto.INT64, [1], [place]))
        nodes.append(helper.make_node("Gather", [_MATRIX, index], [values], axis=1))
        nodes.append(helper.make_node("Cast", [values], [column.name], to=kind))
    others = [entry for entry in graph.input if entry not in inputs]
    matrix = helper.make_tensor_value_info(_MATRIX, TensorProto.FLOAT, [None, len(inputs)])
    nodes.extend(graph.node)
    del graph.input[:], graph.node[:]
    graph.input.extend([matrix, *others])
    graph.node.extend(nodes)
    if not any(used.domain in ("", "ai.onnx") for used in model.opset_import):
        model.opset_import.append(helper.make_opsetid("", 15))
    return bytes(model.SerializeToString())


def _inputs(graph: Any) -> list[Any]:
    constant = {tensor.name for tensor in graph.initializer}
    return [entry for entry in graph.input if entry.name not in constant]


def adapted(content: bytes, answer: Answer, fill: Sequence[float] | None = None) -> bytes:
    """The model with its scores as a matrix whose columns are in the order of the answer.

    ``fill`` has a value for each input that takes the place of missing ones. Raises DamagedData if
    the model knows other classes than the answer.
    """
    model = onnx.load_model_from_string(content)
    labels = _class_names(model.graph)
    _remove_maps(model.graph)
    if answer.kind == "classes" and labels:
        _reorder(model.graph, labels, answer.names)
    if fill is not None:
        _impute(model, fill)
    return bytes(model.SerializeToString())


def _class_names(graph: Any) -> list[str]:
    """The classes that the last node with class labels names, in the order of its scores."""
    for node in reversed(graph.node):
        for attribute in node.attribute:
            if attribute.name in _LABELS:
                texts = [text.decode() for text in attribute.strings]
                return texts or [str(number) for number in attribute.ints]
    return []


def _remove_maps(graph: Any) -> None:
    """Returns the scores themselves where the model would return a dictionary for each row."""
    for node in [node for node in graph.node if node.op_type == "ZipMap"]:
        graph.node.remove(node)
        for output in graph.output:
            if output.name == node.output[0]:
                output.CopyFrom(_floats(node.input[0]))


def _floats(name: str) -> Any:
    return helper.make_tensor_value_info(name, TensorProto.FLOAT, [None, None])


def _reorder(graph: Any, labels: Sequence[str], names: Sequence[str]) -> None:
    if sorted(labels) != sorted(names):
        raise DamagedData(
            f"it knows the classes {', '.join(labels)}, but the training rows have "
            f"{', '.join(names)}",
            "Check the label of the family's spine, and its training rows.",
        )
    places = np.array([labels.index(name) for name in names], dtype=np.int64)
    graph.initializer.append(numpy_helper.from_array(places, "tondo_places"))
    scores = graph.output[-1].name
    graph.node.append(
        helper.make_node("Gather", [scores, "tondo_places"], ["tondo_scores"], axis=1)
    )
    graph.output[-1].CopyFrom(_floats("tondo_scores"))


def _impute(model: Any, fill: Sequence[float]) -> None:
    """Puts a node before all others that replaces missing values."""
    graph = model.graph
    (matrix,) = (entry.name for entry in _inputs(graph))
    for node in graph.node:
        for place, name in enumerate(node.input):
            if name == matrix:
                node.input[place] = "tondo_filled"
    values = {"imputed_value_floats": list(map(float, fill)), "replaced_value_float": float("nan")}
    imputer = helper.make_node("Imputer", [matrix], ["tondo_filled"], domain=_ML, **values)
    graph.node.insert(0, imputer)
    if all(used.domain != _ML for used in model.opset_import):
        model.opset_import.append(helper.make_opsetid(_ML, 1))
