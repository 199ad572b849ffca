"""A graph counts as row-independent only if ONNX Runtime agrees."""

import itertools

import numpy as np
import onnxruntime
import pytest
from onnx import TensorProto, helper, numpy_helper

from tondo.training.package.structure.onnx_graphs import load_for_analysis
from tondo.training.package.structure.onnx_rows import prove_rows_apart

CONSTANTS = {
    "w": np.arange(9, dtype="f").reshape(3, 3) / 9,
    "v": np.ones(3, "f"),
    "order": np.array([2, 0, 1]),
    "zero": np.array([0]),
    "last": np.array([-1]),
    "start": np.array([-(2**62)]),
    "columns": np.array([-1, 3]),
    "one": np.array([1]),
    "cube": np.array([-1, 3, 1]),
    "column": np.array([-1, 1]),
    "folded": np.array([3, -1]),
    "shift": np.array([1, 0, -1, 0]),
    "roll": np.array([0, 1, 0, -1]),
    "gates": np.linspace(-1, 1, 3, dtype="f").reshape(1, 3, 1),
    "kernel": np.full((1, 1, 3), 0.5, "f"),
    "origin": np.array(0),
    "unit": np.array(1),
}
# A step maps the matrix x to y. Each node is (operator, inputs, output, attributes).
SAFE = {
    "dense": [("Gemm", "x w v", "a", {}), ("Tanh", "a", "y", {})],
    "matmul": [("MatMul", "x w", "y", {})],
    "softmax": [("Softmax", "x", "y", {})],
    "layer norm": [("LayerNormalization", "x v", "y", {})],
    "columns": [("Gather", "x order", "y", {"axis": 1})],
    "row maximum": [("ReduceMax", "x", "a", {"axes": [1]}), ("Sub", "x a", "y", {})],
    "reshape": [("Shape", "x", "a", {}), ("Reshape", "x a", "y", {})],
    "attention": [
        ("Unsqueeze", "x last", "a", {}),
        ("Transpose", "a", "b", {"perm": [0, 2, 1]}),
        ("MatMul", "a b", "c", {}),
        ("MatMul", "c v", "y", {}),
    ],
    "convolution": [
        ("Unsqueeze", "x one", "a", {}),
        ("Conv", "a kernel", "b", {"pads": [1, 1]}),
        ("Squeeze", "b one", "y", {}),
    ],
    "recurrent": [
        ("Transpose", "x", "a", {}),
        ("Unsqueeze", "a last", "b", {}),
        ("GRU", "b gates gates", "c", {"hidden_size": 1}),
        ("Reshape", "c folded", "d", {}),
        ("Transpose", "d", "y", {}),
    ],
    "merged axes": [
        ("Reshape", "x column", "a", {}),
        ("Tanh", "a", "b", {}),
        ("Reshape", "b columns", "y", {}),
    ],
    "first state": [
        ("Shape", "x", "a", {}),
        ("Expand", "v a", "b", {}),
        ("Add", "x b", "y", {}),
    ],
    "running sum": [("CumSum", "x one", "y", {})],
    "reverse": [("Slice", "x last start one last", "y", {})],
    "shift": [("Pad", "x roll", "y", {})],
}
MIXING = {
    "recurrent": [
        ("Reshape", "x cube", "a", {}),
        ("GRU", "a gates gates", "b", {"hidden_size": 1}),
        ("Reshape", "b columns", "y", {}),
    ],
    "convolution": [
        ("Transpose", "x", "a", {}),
        ("Unsqueeze", "a one", "b", {}),
        ("Conv", "b kernel", "c", {"pads": [1, 1]}),
        ("Squeeze", "c one", "d", {}),
        ("Transpose", "d", "y", {}),
    ],
    "refolded": [("Reshape", "x folded", "a", {}), ("Transpose", "a", "y", {})],
    "interleaved": [
        ("Reshape", "x column", "a", {}),
        ("Transpose", "x", "b", {}),
        ("Reshape", "b column", "c", {}),
        ("Add", "a c", "d", {}),
        ("Reshape", "d columns", "y", {}),
    ],
    "shift": [("Pad", "x shift", "y", {})],
    "position": [
        ("Shape", "x", "a", {}),
        ("Gather", "a origin", "b", {}),
        ("Range", "origin b unit", "c", {}),
        ("Cast", "c", "d", {"to": 1}),
        ("Reshape", "d column", "e", {}),
        ("Add", "x e", "y", {}),
    ],
    "maximum": [("ReduceMax", "x", "a", {}), ("Mul", "x a", "y", {})],
    "softmax": [("Softmax", "x", "y", {"axis": -2})],
    "layer norm": [("LayerNormalization", "x v", "y", {"axis": 0})],
    "running sum": [("CumSum", "x zero", "y", {})],
    "reverse": [("Slice", "x last start zero last", "y", {})],
    "shuffle": [("Transpose", "x", "a", {}), ("Reshape", "a columns", "y", {})],
    "gram": [("Gemm", "x x", "a", {"transB": 1}), ("MatMul", "a x", "y", {})],
    "size": [
        ("Shape", "x", "a", {"end": 1}),
        ("Cast", "a", "b", {"to": 1}),
        ("Div", "x b", "y", {}),
    ],
    "flat softmax": [
        ("MatMul", "x v", "a", {}),
        ("Softmax", "a", "b", {}),
        ("Unsqueeze", "b last", "c", {}),
        ("Mul", "x c", "y", {}),
    ],
}


def build(*steps):
    nodes = []
    for n, step in enumerate(steps):
        names = {"x": f"x{n}", "y": f"x{n + 1}", **{name: f"{name}{n}" for name in "abcde"}}
        for operator, inputs, output, options in step:
            renamed = [names.get(name, name) for name in inputs.split()]
            nodes.append(helper.make_node(operator, renamed, [names[output]], **options))
    x, y = (
        helper.make_tensor_value_info(f"x{n}", TensorProto.FLOAT, ["n", 3]) for n in (0, len(steps))
    )
    constants = [numpy_helper.from_array(value, name) for name, value in CONSTANTS.items()]
    graph, opsets = (
        helper.make_graph(nodes, "g", [x], [y], constants),
        [helper.make_opsetid("", 17)],
    )
    return helper.make_model(graph, opset_imports=opsets, ir_version=8).SerializeToString()


def keeps_rows_apart(model):
    return prove_rows_apart(load_for_analysis(model)) is not None


def is_same_alone(model):
    session = onnxruntime.InferenceSession(model)
    rows = np.random.default_rng(0).normal(size=(5, 3)).astype("f")
    alone = np.concatenate([session.run(None, {"x0": row[None]})[0] for row in rows])
    return np.allclose(alone, session.run(None, {"x0": rows})[0], atol=1e-5)


def test_ordinary_layers_keep_rows_apart():
    for first, second in itertools.product(SAFE, repeat=2):
        model = build(SAFE[first], SAFE[second])
        assert (keeps_rows_apart(model), is_same_alone(model)) == (True, True), (first, second)


@pytest.mark.parametrize("name", MIXING)
def test_one_mixing_step_is_found_anywhere(name):
    assert not is_same_alone(build(MIXING[name]))
    for step in SAFE.values():
        assert not keeps_rows_apart(build(step, MIXING[name]))
        assert not keeps_rows_apart(build(MIXING[name], step))
