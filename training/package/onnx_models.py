"""Adapts the outputs of imported ONNX models to the layout that the runtime expects."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

import numpy as np
import onnx
from onnx import TensorProto, helper, numpy_helper

from tondo.features.errors import DamagedData
from tondo.training.package.answer import Answer
from tondo.training.package.onnx_inputs import graph_inputs, require_opset
from tondo.training.package.output_matching import (
    OutputOptions,
    check_selected_quantiles,
    find_main_output,
    match_label_outputs,
    match_outputs,
    resolve_selected_outputs,
    unmatched_outputs_error,
)
from tondo.training.package.structure.onnx_graphs import inline_functions, nested_graphs

_ML_DOMAIN = "ai.onnx.ml"
_FILL_TENSOR_NAME = "tondo_fill_values"
_IMPUTED_TENSOR_NAME = "tondo_filled"
_CLASS_LABEL_ATTRIBUTES = ("classlabels_strings", "classlabels_int64s", "classlabels_ints")
_FLOAT_TYPES = (TensorProto.FLOAT, TensorProto.DOUBLE, TensorProto.FLOAT16)


def _find_labels(graph: Any) -> list[Any]:
    """Returns the class labels from the last node that declares them or looks them up."""
    constants = {tensor.name: tensor for tensor in graph.initializer}
    argmax_outputs = {node.output[0] for node in graph.node if node.op_type == "ArgMax"}
    for node in reversed(graph.node):
        for attribute in node.attribute:
            if attribute.name in _CLASS_LABEL_ATTRIBUTES:
                return [text.decode() for text in attribute.strings] or list(attribute.ints)
        is_lookup = node.op_type in ("ArrayFeatureExtractor", "Gather") and len(node.input) == 2
        if is_lookup and node.input[0] in constants and node.input[1] in argmax_outputs:
            return list(numpy_helper.to_array(constants[node.input[0]]).ravel().tolist())
    return []


def output_names(content: bytes) -> list[str]:
    """Returns a model's output names."""
    return [output.name for output in onnx.load_model_from_string(content).graph.output]


def select_served_outputs(content: bytes, answer: Answer, options: OutputOptions) -> list[str]:
    """Selects the outputs to serve: one with all scores, or one per target or class.

    Returns [] if the model has no float output. Raises BadInput if the names are ambiguous or
    conflict with the family.
    """
    graph = inline_functions(onnx.load_model_from_string(content)).graph
    if options.chosen:
        resolve_selected_outputs([graph_output.name for graph_output in graph.output], options)
        if len(options.chosen) not in (1, len(answer.names)):
            raise unmatched_outputs_error(
                [graph_output.name for graph_output in graph.output], answer
            )
        check_selected_quantiles(answer, options)
        return list(options.chosen)
    zipmap_outputs = {node.output[0] for node in graph.node if node.op_type == "ZipMap"}
    widths = {
        graph_output.name: _output_width(graph_output)
        for graph_output in graph.output
        if graph_output.name in zipmap_outputs
        or graph_output.type.tensor_type.elem_type in _FLOAT_TYPES
    }
    # With zipmap="columns", skl2onnx names an output for each class by its type and its label.
    labels = [str(label) for label in _find_labels(graph)]
    per_class_outputs = [name for label in labels for name in widths if name[1:] == label]
    if per_class_outputs and len(per_class_outputs) == len(labels):
        return per_class_outputs
    expected_width = len(answer.names) or answer.width or 1
    columns = [name for name, width in widths.items() if width <= 1]
    if (
        answer.names
        and len(columns) >= expected_width
        and (indexes := match_outputs(columns, answer, options))
    ):
        return [columns[index] for index in indexes]
    if answer.kind == "quantiles" and len(columns) == len(widths) == expected_width:
        return columns  # their order cannot be wrong, because quantiles are sorted
    valid_widths = {0, expected_width, *((2, len(labels)) if answer.kind == "probability" else ())}
    names = [name for name, width in widths.items() if width in valid_widths] or list(widths)
    if names and not (indexes := find_main_output(names, answer, options)):
        raise unmatched_outputs_error(list(widths), answer)
    return [names[indexes[0]]] if names else []


def served_classes(
    content: bytes, outputs: Sequence[str], answer: Answer, options: OutputOptions
) -> Sequence[Any]:
    """Returns the class labels of the served outputs, or an empty sequence if unnamed."""
    graph = inline_functions(onnx.load_model_from_string(content)).graph
    labels = _find_labels(graph)
    has_output_per_class = [name[1:] for name in outputs] == [str(label) for label in labels]
    if len(outputs) > 1 and (options.chosen or not has_output_per_class):
        return answer.names if answer.kind == "classes" else ()
    is_scalar = [_output_width(output) for output in graph.output if output.name in outputs] == [1]
    if is_scalar and (options.chosen or match_label_outputs(outputs, answer, options)):
        return ()
    return labels


def _output_width(output: Any) -> int:
    """Returns an output's number of values per row, or 0 if unspecified."""
    sizes = [size.dim_value for size in output.type.tensor_type.shape.dim]
    return math.prod(sizes[1:]) if sizes else 0


def with_scores_last(content: bytes, answer: Answer, outputs: Sequence[str] = ()) -> bytes:
    """Moves ``outputs`` to the model's last output, which is the one the runtime reads.

    Raises DamagedData if a classifier has no probability output.
    """
    outputs = outputs or select_served_outputs(content, answer, OutputOptions())
    model = inline_functions(onnx.load_model_from_string(content))
    graph = model.graph
    names = [each.name for each in graph.output]
    _remove_zipmap_nodes(graph)
    score_outputs = [graph.output[names.index(name)].name for name in outputs]
    if len(score_outputs) > 1:
        _concat_outputs(model, score_outputs)
    elif score_outputs:
        sorted_outputs = sorted(graph.output, key=lambda output: output.name == score_outputs[0])
        del graph.output[:]
        graph.output.extend(sorted_outputs)
    elif answer.kind in ("probability", "classes"):
        raise DamagedData(
            "it returns classes, but not their probabilities",
            "Export the model with a probability output.",
        )
    return bytes(model.SerializeToString())


def with_classes(content: bytes, indexes: Sequence[int], width: int) -> bytes:
    """Rewrites a model with ``width`` scores to return only those at ``indexes``, in order.

    A single score is the probability of class 1. Raises DamagedData if a score does not exist.
    """
    if list(indexes) == ([*range(width)] if len(indexes) > 1 else [max(width - 1, 1)]):
        return content
    model = onnx.load_model_from_string(content)
    graph = model.graph
    scores = _append_node(model, "Cast", [graph.output[-1].name], to=TensorProto.FLOAT)
    if width == 1 and list(indexes) == [0]:
        _append_node(model, "Sub", [_add_constant(graph, np.array(1, np.float32)), scores])
    elif max(indexes) < width:
        _append_node(
            model, "Gather", [scores, _add_constant(graph, np.array(indexes, np.int64))], axis=1
        )
    else:
        raise DamagedData(
            f"it returns {width} numbers for a row, but has {max(indexes) + 1} or more classes",
            "Export the model with a probability output.",
        )
    return bytes(model.SerializeToString())


def with_imputer(content: bytes, fill_values: Sequence[float]) -> bytes:
    """Prepends a node that replaces each column's missing values."""
    model = onnx.load_model_from_string(content)
    graph = model.graph
    (input_name,) = (entry.name for entry in graph_inputs(graph))
    for node in (node for each in nested_graphs(graph) for node in each.node):
        for index, name in enumerate(node.input):
            if name == input_name:
                node.input[index] = _IMPUTED_TENSOR_NAME
    if graph_inputs(graph)[0].type.tensor_type.elem_type == TensorProto.DOUBLE:
        # ONNX Runtime's Imputer takes only float32.
        graph.initializer.append(numpy_helper.from_array(np.array(fill_values), _FILL_TENSOR_NAME))
        inputs = ["tondo_is_missing", _FILL_TENSOR_NAME, input_name]
        graph.node.insert(0, helper.make_node("Where", inputs, [_IMPUTED_TENSOR_NAME]))
        graph.node.insert(0, helper.make_node("IsNaN", [input_name], inputs[:1]))
        return bytes(model.SerializeToString())
    values = {
        "imputed_value_floats": list(map(float, fill_values)),
        "replaced_value_float": float("nan"),
    }
    imputer = helper.make_node(
        "Imputer", [input_name], [_IMPUTED_TENSOR_NAME], domain=_ML_DOMAIN, **values
    )
    graph.node.insert(0, imputer)
    if all(opset.domain != _ML_DOMAIN for opset in model.opset_import):
        model.opset_import.append(helper.make_opsetid(_ML_DOMAIN, 1))
    return bytes(model.SerializeToString())


def read_fill_values(content: bytes) -> list[float]:
    """Returns the fill values added by ``with_imputer``, or [] if there are none."""
    graph = onnx.load_model_from_string(content).graph
    for tensor in graph.initializer:
        if tensor.name == _FILL_TENSOR_NAME:
            return [*numpy_helper.to_array(tensor).tolist()]
    first_node = graph.node[0]
    attributes = first_node.attribute if list(first_node.output) == [_IMPUTED_TENSOR_NAME] else ()
    return [value for attribute in attributes for value in attribute.floats]


def _remove_zipmap_nodes(graph: Any) -> None:
    """Removes ZipMap nodes, so that the model returns a tensor instead of dictionaries."""
    for node in [node for node in graph.node if node.op_type == "ZipMap"]:
        graph.node.remove(node)
        for output in graph.output:
            if output.name == node.output[0]:
                output.CopyFrom(_float_tensor_info(node.input[0]))


def _concat_outputs(model: Any, outputs: Sequence[str]) -> None:
    """Concatenates the given outputs column-wise into the model's last output."""
    column = _add_constant(model.graph, np.array([-1, 1], np.int64))
    float_outputs = [_append_node(model, "Cast", [name], to=TensorProto.FLOAT) for name in outputs]
    _append_node(
        model,
        "Concat",
        [_append_node(model, "Reshape", [name, column]) for name in float_outputs],
        axis=1,
    )


def _append_node(model: Any, operator: str, inputs: Sequence[str], **attributes: Any) -> str:
    """Adds a node whose result replaces the last output, and returns the name of that result."""
    name = f"tondo_scores_{len(model.graph.node)}"
    model.graph.node.append(helper.make_node(operator, list(inputs), [name], **attributes))
    model.graph.output[-1].CopyFrom(_float_tensor_info(name))
    require_opset(model)
    return name


def _add_constant(graph: Any, values: Any) -> str:
    name = f"tondo_constant_{len(graph.initializer)}"
    graph.initializer.append(numpy_helper.from_array(values, name))
    return name


def _float_tensor_info(name: str) -> Any:
    return helper.make_tensor_value_info(name, TensorProto.FLOAT, None)
