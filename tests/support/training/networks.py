"""Packages of small untrained networks that read a flight's distance."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from onnx import TensorProto, helper

from tests.support.training.learnable_flights import flights_frame, flights_plan
from tondo.features import col
from tondo.training.package import (
    Package,
    PackageContent,
    compile_table,
    matrix_columns,
    write_package,
)
from tondo.training.package.answer import Answer


def onnx_package(folder: Path, *nodes: Any) -> Package:
    """Packages a graph from ``x`` to ``y``, by default a negation."""
    x, y = (helper.make_tensor_value_info(name, TensorProto.FLOAT, [None, 1]) for name in "xy")
    graph = helper.make_graph(nodes or [helper.make_node("Neg", ["x"], ["y"])], "g", [x], [y])
    opsets = [helper.make_opsetid("", 17), helper.make_opsetid("ai.onnx.ml", 3)]
    model = helper.make_model(graph, opset_imports=opsets, ir_version=8)
    return _package(folder, "onnx", model.SerializeToString())


def torch_package(folder: Path) -> Package:
    """Packages a perceptron with two hidden layers."""
    import torch
    from safetensors.torch import save

    from tondo.training.package.runtimes.mlp import Mlp
    from tondo.training.package.structure.tensors import Architecture

    torch.manual_seed(0)
    arguments: dict[str, Any] = {"columns": 1, "hidden": [4, 4], "is_probability": False}
    model = save(Mlp(**arguments).state_dict(), Architecture("mlp", arguments).metadata())
    return _package(folder, "torch", model)


def _package(folder: Path, framework: str, model: bytes) -> Package:
    plan, frame = flights_plan("late_request_only"), flights_frame(20)
    columns = matrix_columns(plan, {"x": col("leg__distance")}, frame)
    content = PackageContent(
        family="flights.late",
        plan=plan,
        columns=columns,
        model=model,
        objective="reg:squarederror",
        samples=frame,
        reference={},
        score_rows=compile_table(plan, columns)(frame),
        primary_metric="rmse",
        framework=framework,
        answer=Answer("value"),
    )
    return write_package(folder / framework, content)
