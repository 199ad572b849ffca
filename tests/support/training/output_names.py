"""Builds ONNX graphs with named outputs."""

from __future__ import annotations

from typing import Any

import numpy as np
from onnx import TensorProto, helper, numpy_helper

from tondo.training.package.answer import Answer

LEVELS = Answer("quantiles", ("0.1", "0.5", "0.9"))


def graph(outputs: list[str], *nodes: Any) -> bytes:
    """An ONNX model with the input x and the constant one."""
    inputs, results = (
        [helper.make_tensor_value_info(name, TensorProto.FLOAT, [None, 1]) for name in names]
        for names in (["x"], outputs)
    )
    one = numpy_helper.from_array(np.ones(1, np.float32), "one")
    body = helper.make_graph(list(nodes), "model", inputs, results, [one])
    opsets = [helper.make_opsetid("", 13)]
    return bytes(helper.make_model(body, opset_imports=opsets, ir_version=8).SerializeToString())
