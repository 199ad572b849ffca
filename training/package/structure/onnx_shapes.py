"""Works out the shapes in an ONNX graph for one batch size, node by node.

Exporters compute shapes inside the graph, which the library's own inference cannot follow far. So
small tensors that do not depend on the input's values are evaluated here.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import onnx
from onnx import TensorProto, helper, numpy_helper

from tondo.training.package.structure.onnx_graphs import MAX_SHAPE_VALUES

Shape = tuple[int, ...]
_Options = dict[str, Any]


def _slice(data: Any, starts: Any, ends: Any, axes: Any = None, steps: Any = None) -> Any:
    spans = [slice(None)] * data.ndim
    for index, (start, end) in enumerate(zip(starts, ends, strict=True)):
        step = None if steps is None else steps[index]
        spans[index if axes is None else axes[index]] = slice(start, end, step)
    return data[tuple(spans)]


def _divide(dividend: Any, divisor: Any) -> Any:
    if dividend.dtype.kind != "i" or (dividend % divisor).any():
        raise ArithmeticError("the result would be rounded")
    return dividend // divisor


def _first(inputs: Sequence[Any], _: _Options) -> Any:
    return inputs[0]


_EVALUATORS: dict[str, Callable[[Sequence[Any], _Options], Any]] = {
    # The result is converted to the inferred type and shape.
    **dict.fromkeys(("Cast", "Identity", "Reshape", "Squeeze", "Unsqueeze"), _first),
    "Add": lambda inputs, _: np.add(*inputs),
    "Concat": lambda inputs, options: np.concatenate(inputs, options["axis"].i),
    "ConstantOfShape": lambda inputs, options: np.full(
        inputs[0], numpy_helper.to_array(options["value"].t).item() if options else 0
    ),
    "Div": lambda inputs, _: _divide(*inputs),
    "Equal": lambda inputs, _: np.equal(*inputs),
    "Gather": lambda inputs, options: np.take(
        inputs[0], inputs[1], options["axis"].i if options else 0
    ),
    "Mod": lambda inputs, options: (np.fmod if _int(options, "fmod") else np.mod)(*inputs),
    "Mul": lambda inputs, _: np.multiply(*inputs),
    "Not": lambda inputs, _: np.logical_not(inputs[0]),
    "Slice": lambda inputs, _: _slice(*inputs),
    "Sub": lambda inputs, _: np.subtract(*inputs),
    "Where": lambda inputs, _: np.where(*inputs),
}


def _int(options: _Options, name: str, default: int = 0) -> int:
    return int(options[name].i) if name in options else default


class Shapes:
    """The types of a graph's tensors, and the ``values`` of the small ones that are constant.

    Methods raise LookupError for a tensor whose shape is unknown.
    """

    def __init__(self, model: Any, matrix: Any) -> None:
        self.values: dict[str, Any] = {}
        self.opsets = {
            each.domain.removesuffix("ai.onnx"): each.version for each in model.opset_import
        }
        self._model = model
        self._types = {matrix.name: matrix.type}

    def of(self, name: str) -> Shape:
        """Returns a tensor's shape."""
        tensor = self._types[name].tensor_type
        if not tensor.HasField("shape") or not all(
            d.HasField("dim_value") for d in tensor.shape.dim
        ):
            raise LookupError(name)
        return tuple(size.dim_value for size in tensor.shape.dim)

    def add_constant(self, name: str, tensor: Any) -> None:
        """Records an initializer or the tensor of a Constant node."""
        self._types[name] = helper.make_tensor_type_proto(tensor.data_type, tensor.dims)
        if math.prod(tensor.dims) <= MAX_SHAPE_VALUES and tensor.data_type != TensorProto.STRING:
            self.values[name] = numpy_helper.to_array(tensor)

    def add_node(self, node: Any) -> None:
        """Records a node's outputs. Raises the library's errors if the node is invalid."""
        options = {each.name: each for each in node.attribute}
        if node.op_type == "Constant":
            (attribute,) = node.attribute
            value = helper.get_attribute_value(attribute)
            if not attribute.HasField("t"):
                value = numpy_helper.from_array(np.array(value, _CONSTANT_TYPES[attribute.name]))
            self.add_constant(node.output[0], value)
            return
        self._types |= self._infer_model_types(node, options) or self._infer_types(node)
        inputs = [self.values.get(name) for name in node.input]
        if node.op_type == "Shape":
            shape = self.of(node.input[0])
            span = slice(_int(options, "start"), _int(options, "end", len(shape)))
            self.values[node.output[0]] = np.array(shape[span], np.int64)
        elif node.op_type in _EVALUATORS and all(each is not None for each in inputs):
            self._evaluate(node, inputs, options)

    def _evaluate(self, node: Any, inputs: Sequence[Any], options: _Options) -> None:
        name = node.output[0]
        shape, kind = self.of(name), self._types[name].tensor_type.elem_type
        if math.prod(shape) > MAX_SHAPE_VALUES or kind == TensorProto.STRING:
            return
        try:
            with np.errstate(all="raise"):
                value = np.asarray(_EVALUATORS[node.op_type](inputs, options))
                self.values[name] = value.astype(helper.tensor_dtype_to_np_dtype(kind)).reshape(
                    shape
                )
        except ArithmeticError, TypeError:  # for example, an old opset has attributes for inputs
            return

    def _infer_types(self, node: Any) -> dict[str, Any]:
        domain = node.domain.removesuffix("ai.onnx")
        return dict(
            onnx.shape_inference.infer_node_outputs(
                onnx.defs.get_schema(node.op_type, self.opsets[domain], domain),
                node,
                {name: self._types[name] for name in node.input if name},
                {
                    n: numpy_helper.from_array(self.values[n], n)
                    for n in node.input
                    if n in self.values
                },
                opset_imports=list(self._model.opset_import),
                ir_version=self._model.ir_version,
            )
        )

    def _infer_model_types(self, node: Any, options: _Options) -> dict[str, Any]:
        """Covers the classical models and transforms, whose shapes the library does not infer."""
        if node.op_type in ("Imputer", "Normalizer", "Scaler"):
            source = node.input[0]
            kind = self._types[source].tensor_type.elem_type
            kind = kind if node.op_type == "Imputer" else TensorProto.FLOAT
            return {node.output[0]: helper.make_tensor_type_proto(kind, self.of(source))}
        if node.op_type == "ArrayFeatureExtractor":
            source, indexes = node.input
            shape = (*(self.of(source)[:-1] or (1,)), math.prod(self.of(indexes)))
            kind = self._types[source].tensor_type.elem_type
            return {node.output[0]: helper.make_tensor_type_proto(kind, shape)}
        if not node.op_type.endswith(("Classifier", "Regressor")):
            return {}
        rows, _ = self.of(node.input[0])
        if node.op_type.endswith("Regressor"):
            width = _int(options, "n_targets", _int(options, "targets", 1))
            return {node.output[0]: helper.make_tensor_type_proto(TensorProto.FLOAT, [rows, width])}
        (labels,) = (each for name, each in options.items() if name.startswith("classlabels_"))
        width = len(labels.strings or labels.ints)
        if node.op_type == "SVMClassifier" and width > 2 and "prob_a" not in options:
            width = width * (width - 1) // 2  # a score for each pair of classes
        label_type = TensorProto.STRING if labels.strings else TensorProto.INT64
        return {
            node.output[0]: helper.make_tensor_type_proto(label_type, [rows]),
            node.output[1]: helper.make_tensor_type_proto(TensorProto.FLOAT, [rows, width]),
        }


_CONSTANT_TYPES = {
    **dict.fromkeys(("value_float", "value_floats"), "float32"),
    **dict.fromkeys(("value_int", "value_ints"), "int64"),
    **dict.fromkeys(("value_string", "value_strings"), "object"),
}
