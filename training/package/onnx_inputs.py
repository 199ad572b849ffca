"""Rewrites an imported ONNX model to read all of its inputs from one numeric matrix.

A string is passed as a category code and decoded inside the graph.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import onnx
from google.protobuf.message import DecodeError
from onnx import TensorProto, helper, numpy_helper

from tondo.features.errors import DamagedData
from tondo.training.package.columns import OTHER_CATEGORY
from tondo.training.package.structure.onnx_graphs import captured_names, load_for_analysis

_MATRIX_INPUT_NAME = "tondo_matrix"
UNSEEN_CATEGORY = "tondo: any other text"
_VOCABULARY_ATTRIBUTES = ("cats_strings", "keys_strings")
_TEXT_PARSING_OPS = (
    "CastLike",
    "RegexFullMatch",
    "StringConcat",
    "StringNormalizer",
    "StringSplit",
    "TfIdfVectorizer",
    "Tokenizer",
)
_FLOAT_TYPES = (TensorProto.FLOAT, TensorProto.DOUBLE, TensorProto.FLOAT16)
_WIDE_INTEGER_TYPES = (TensorProto.INT32, TensorProto.INT64, TensorProto.UINT32, TensorProto.UINT64)
_PASSTHROUGH_OPS = (
    "ArrayFeatureExtractor",
    "Flatten",
    "Gather",
    "Identity",
    "Reshape",
    "Slice",
    "Split",
    "Squeeze",
    "Transpose",
    "Unsqueeze",
)
"""Operators that pass on values of their first input unchanged."""
_FLOAT32_INPUT_OPS = ("LinearClassifier", "Scaler", "SVMClassifier", "TreeEnsembleClassifier")
"""Operators that accept integers, and convert them to float32 first."""
PICKLE_HINT = "Import the scikit-learn pipeline itself, saved with joblib."


@dataclass(frozen=True, slots=True)
class InputColumn:
    """An ONNX input column. ``texts`` holds its known strings, or None if it is numeric.

    ``read_as`` is the float type that the model casts 32- or 64-bit integers to before using them.
    """

    name: str
    element_type: int
    texts: tuple[str, ...] | None = None
    read_as: str = ""

    @property
    def is_integral(self) -> bool:
        """Whether the column holds integers or bools, which cannot be missing."""
        return self.texts is None and self.element_type not in _FLOAT_TYPES

    @property
    def dtype(self) -> str:
        """The column's NumPy type name. Raises DamagedData if the type is unsupported."""
        name = TensorProto.DataType.Name(self.element_type).lower()
        if not re.fullmatch(r"bool|double|float(16)?|u?int(8|16|32|64)", name):
            message = f"model input {self.name} has unsupported type {name}"
            raise DamagedData(message, "Export the model with float32 inputs.")
        return str(helper.tensor_dtype_to_np_dtype(self.element_type).name)

    @property
    def is_float32(self) -> bool:
        """Whether the column is float32."""
        return bool(self.element_type == TensorProto.FLOAT)

    @property
    def needs_float64(self) -> bool:
        """Whether the model uses digits of the column that float32 lacks."""
        is_wide_integer = self.element_type in _WIDE_INTEGER_TYPES and self.read_as != "float32"
        return is_wide_integer or self.element_type == TensorProto.DOUBLE

    @property
    def categories(self) -> tuple[str, ...]:
        """The known strings, followed by the catch-all category."""
        return (*(self.texts or ()), OTHER_CATEGORY)


def graph_inputs(graph: Any) -> list[Any]:
    """Returns a graph's inputs, excluding initializers."""
    initializer_names = {tensor.name for tensor in graph.initializer}
    return [entry for entry in graph.input if entry.name not in initializer_names]


def named_inputs(content: bytes) -> list[str]:
    """Returns a multi-input model's column names, or [] for any other file."""
    try:
        inputs = graph_inputs(onnx.load_model_from_string(content).graph)
    except DecodeError:
        return []  # the structure check reports the error
    return [name for entry in inputs for name in _column_names(entry, 1)] if len(inputs) > 1 else []


def single_input_name(content: bytes) -> str:
    """Returns a single-input model's input name, or "" if it has several inputs."""
    inputs = graph_inputs(onnx.load_model_from_string(content).graph)
    return str(inputs[0].name) if len(inputs) == 1 else ""


def input_columns(content: bytes, width: int = 0) -> list[InputColumn]:
    """Lists a model's input columns.

    ``width`` is the column count to assume for a single input with no declared width.
    """
    try:
        model = load_for_analysis(content)
    except DecodeError:
        return []
    graph, inputs = model.graph, graph_inputs(model.graph)
    names = {entry.name: _column_names(entry, width if len(inputs) == 1 else 1) for entry in inputs}
    vocabularies = _collect_vocabularies(
        model, {e.name: names[e.name] for e in inputs if _is_string_input(e)}
    )
    float_cast_types = {
        e.name: _float_cast_type(graph, e.name)
        for e in inputs
        if _element_type(e) in _WIDE_INTEGER_TYPES
    }
    return [
        InputColumn(
            name,
            _element_type(entry),
            tuple(sorted(vocabularies[name])) if _is_string_input(entry) else None,
            float_cast_types.get(entry.name, ""),
        )
        for entry in inputs
        for name in names[entry.name]
    ]


def imputes_empty_strings(content: bytes) -> bool:
    """Returns whether the model appears to impute "" as a missing string."""
    graph = load_for_analysis(content).graph
    attributes = [attr for node in graph.node for attr in node.attribute]
    string_lists = [attr.strings for attr in attributes if attr.name == "keys_strings"]
    string_lists += [
        tensor.string_data for tensor in (*graph.initializer, *(a.t for a in attributes))
    ]
    return any(list(strings) == [b""] for strings in string_lists)


def with_single_input(
    content: bytes, width: int, missing_markers: Mapping[str, str] | None = None
) -> bytes:
    """Rewrites a model to read a single matrix: float64 if a column needs it, otherwise float32.

    ``missing_markers`` maps columns to their placeholder for missing strings. Corrupt models, and
    models that already read one float32 matrix, are returned unchanged.
    """
    columns = input_columns(content, width)
    if not columns:
        return content
    model = onnx.load_model_from_string(content)
    graph, inputs = model.graph, graph_inputs(model.graph)
    if len(inputs) == 1 and columns[0].is_float32 and len(_input_shape(inputs[0])) != 1:
        return content
    is_exact = any(column.needs_float64 for column in columns)
    builder, remaining_columns = _InputBuilder(graph, is_exact), list(enumerate(columns))
    for entry in inputs:
        count = len(_column_names(entry, len(columns) if len(inputs) == 1 else 1))
        builder.feed(entry, remaining_columns[:count], missing_markers or {})
        del remaining_columns[:count]
    kind = TensorProto.DOUBLE if is_exact else TensorProto.FLOAT
    matrix_input = helper.make_tensor_value_info(_MATRIX_INPUT_NAME, kind, [None, len(columns)])
    initializer_inputs = [entry for entry in graph.input if entry not in inputs]
    nodes = [*builder.nodes, *graph.node]
    del graph.input[:], graph.node[:]
    graph.input.extend([matrix_input, *initializer_inputs])
    graph.node.extend(nodes)
    require_opset(model)
    return bytes(model.SerializeToString())


def require_opset(model: Any) -> None:
    """Ensures that a model imports a standard opset recent enough for ``Where``."""
    opsets = [opset for opset in model.opset_import if opset.domain in ("", "ai.onnx")]
    if not opsets:
        model.opset_import.append(helper.make_opsetid("", 15))
    for opset in opsets:
        opset.version = max(opset.version, 9)


class _InputBuilder:
    """Builds the nodes that compute a graph's inputs from the matrix."""

    def __init__(self, graph: Any, is_exact: bool) -> None:
        self.nodes: list[Any] = []
        self._graph = graph
        self._dtype = np.dtype(np.float64 if is_exact else np.float32)

    def feed(
        self,
        graph_input: Any,
        columns: Sequence[tuple[int, InputColumn]],
        missing_markers: Mapping[str, str],
    ) -> None:
        """Adds the nodes that build a graph input from (matrix index, column) pairs."""
        is_flat = len(_input_shape(graph_input)) == 1
        if not _is_string_input(graph_input):
            values = self._gather([index for index, _ in columns], is_flat)
            if columns[0][1].read_as:
                values = self._clip_to_max(values, np.iinfo(columns[0][1].dtype).max)
            self.nodes.append(
                helper.make_node(
                    "Cast", [values], [graph_input.name], to=_element_type(graph_input)
                )
            )
            return
        string_tensors = []
        for index, column in columns:
            table = [*(column.texts or ()), UNSEEN_CATEGORY, missing_markers.get(column.name, "")]
            code = self._add_node("Cast", self._gather([index], is_flat), to=TensorProto.FLOAT)
            last_code = self._add_constant(np.array(len(table) - 1, np.float32))
            code = self._add_node("Where", self._add_node("IsNaN", code), last_code, code)
            code = self._add_node("Cast", code, to=TensorProto.INT64)
            string_tensors.append(
                self._add_node("Gather", self._add_constant(np.array(table, object)), code)
            )
        self.nodes.append(
            helper.make_node("Concat", string_tensors, [graph_input.name], axis=0 if is_flat else 1)
        )

    def _clip_to_max(self, values: str, max_value: int) -> str:
        """Clips values so that float rounding cannot overflow the integer type."""
        overflow, zero = np.array([max_value + 1.0, 0.0], self._dtype)
        limit = self._add_constant(np.array(np.nextafter(overflow, zero)))
        return self._add_node("Where", self._add_node("Greater", values, limit), limit, values)

    def _gather(self, indexes: Sequence[int], is_flat: bool) -> str:
        selection = np.array(indexes[0] if is_flat else indexes, np.int64)
        return self._add_node("Gather", _MATRIX_INPUT_NAME, self._add_constant(selection), axis=1)

    def _add_constant(self, values: Any) -> str:
        name = f"{_MATRIX_INPUT_NAME}_constant_{len(self._graph.initializer)}"
        self._graph.initializer.append(numpy_helper.from_array(values, name))
        return name

    def _add_node(self, operator: str, *inputs: str, **attributes: Any) -> str:
        name = f"{_MATRIX_INPUT_NAME}_value_{len(self.nodes)}"
        self.nodes.append(helper.make_node(operator, list(inputs), [name], **attributes))
        return name


def _float_cast_type(graph: Any, name: str) -> str:
    """Returns the widest float type an integer input is cast to, or "" if used uncast."""
    aliases, dtype = {name}, "float32"
    for node in graph.node:
        if not aliases.isdisjoint(captured_names(node)):
            return ""
        if aliases.isdisjoint(node.input) or node.op_type in ("Shape", *_FLOAT32_INPUT_OPS):
            continue
        target = next((attr.i for attr in node.attribute if attr.name == "to"), None)
        is_passthrough = node.op_type in _PASSTHROUGH_OPS and aliases.isdisjoint(node.input[1:])
        if is_passthrough or node.op_type == "Concat":
            aliases.update(node.output)
        elif node.op_type != "Cast" or target not in _FLOAT_TYPES:
            return ""
        elif target == TensorProto.DOUBLE:
            dtype = "float64"
    return dtype if aliases.isdisjoint(attr.name for attr in graph.output) else ""


def _collect_vocabularies(model: Any, inputs: Mapping[str, Sequence[str]]) -> dict[str, set[str]]:
    """Collects each string column's vocabulary from the graph.

    Raises DamagedData if the model parses strings instead of only comparing them.
    """
    graph, functions = model.graph, {function.name for function in model.functions}
    constants = {tensor.name: tensor for tensor in graph.initializer}
    constants |= {n.output[0]: n.attribute[0].t for n in graph.node if n.op_type == "Constant"}
    vocabulary: dict[str, set[str]] = defaultdict(set)
    # Maps each string tensor to the input columns that each of its columns may come from.
    sources = {name: [{column} for column in columns] for name, columns in inputs.items()}
    for node in graph.node:
        input_sources = [part for name in node.input for part in sources.get(name, ())]
        nested_names = captured_names(node)
        is_nested = input_sources and (nested_names or node.op_type in functions)
        if is_nested or not nested_names.isdisjoint(sources):
            raise DamagedData(
                f"the model reads strings inside {node.op_type}, which hides their categories",
                "Encode the strings before that operator, or use a custom_model class.",
            )
        if not input_sources:
            continue
        columns, attributes = (
            set().union(*input_sources),
            {attr.name: attr for attr in node.attribute},
        )
        is_cast = node.op_type == "Cast" and attributes["to"].i != TensorProto.STRING
        if is_cast or node.op_type in _TEXT_PARSING_OPS:
            raise DamagedData(
                f"the model parses the strings in {', '.join(sorted(columns))} with "
                f"{node.op_type}, but string inputs to ONNX models must be categories",
                PICKLE_HINT,
            )
        string_lists = [
            attributes[name].strings for name in _VOCABULARY_ATTRIBUTES if name in attributes
        ]
        string_lists += [constants[name].string_data for name in node.input if name in constants]
        for column in columns:
            vocabulary[column].update(text.decode() for strings in string_lists for text in strings)
        is_encoder = "values_strings" not in attributes and attributes.keys() & {
            *_VOCABULARY_ATTRIBUTES
        }
        if not is_encoder and node.op_type not in ("Equal", "Shape"):
            output_sources = _trace_columns(node, input_sources, constants) or [columns]
            sources |= dict.fromkeys(node.output, output_sources)
    return vocabulary


def _trace_columns(
    node: Any, input_sources: list[set[str]], constants: Mapping[str, Any]
) -> list[set[str]]:
    """Traces a node's output columns back to input columns. Returns [] if unknown."""
    is_column_axis = any(attr.name == "axis" and attr.i in (1, -1) for attr in node.attribute)
    if node.op_type == "Identity" or (node.op_type == "Concat" and is_column_axis):
        return input_sources if all(len(part) == 1 for part in input_sources) else []
    selects_columns = node.op_type == "ArrayFeatureExtractor" or (
        node.op_type == "Gather" and is_column_axis
    )
    if selects_columns and node.input[1] in constants:
        indexes = numpy_helper.to_array(constants[node.input[1]]).ravel().tolist()
        if all(0 <= index < len(input_sources) for index in indexes):
            return [input_sources[index] for index in indexes]
    return []


def _column_names(graph_input: Any, default_width: int) -> list[str]:
    """Returns an input's column names, assuming ``default_width`` columns if it declares none."""
    shape = _input_shape(graph_input)
    width = 1 if len(shape) == 1 else (shape[1] if shape else 0) or default_width
    return (
        [graph_input.name]
        if width == 1
        else [f"{graph_input.name}[{index}]" for index in range(width)]
    )


def _input_shape(graph_input: Any) -> list[int]:
    return [size.dim_value for size in graph_input.type.tensor_type.shape.dim]


def _element_type(graph_input: Any) -> int:
    return int(graph_input.type.tensor_type.elem_type)


def _is_string_input(graph_input: Any) -> bool:
    return bool(_element_type(graph_input) == TensorProto.STRING)
