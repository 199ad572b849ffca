"""Model files that are damaged or made to do harm, by what is wrong with them."""

from __future__ import annotations

import copy
import struct
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import onnx
import orjson
import xgboost
from onnx import TensorProto, helper

COLUMNS = 4
GREEDY = ("onnx-40-GB-on-the-way", "onnx-endless-loop", "onnx-any-shape")
"""Those whose structure is sound: only running them shows what is wrong."""
Model = dict[str, Any]


def whole_booster(**parameters: Any) -> xgboost.Booster:
    """A small model that nothing is wrong with."""
    random = np.random.default_rng(0)
    matrix = random.normal(size=(400, COLUMNS)).astype(np.float32)
    label = (matrix[:, 0] * matrix[:, 1] > 0).astype(float)
    settings = {"objective": "binary:logistic", "nthread": 1, "max_depth": 3, **parameters}
    return xgboost.train(settings, xgboost.DMatrix(matrix, label=label), 4)


def hostile_boosters() -> Iterator[tuple[str, str, bytes]]:
    """Name, ending and bytes of XGBoost files; most of these kill or hang whoever believes them."""
    booster = whole_booster()
    ubj = bytes(booster.save_raw("ubj"))
    yield "ubj-empty", ".ubj", b""
    yield "ubj-half", ".ubj", ubj[: len(ubj) // 2]
    yield "ubj-last-byte-missing", ".ubj", ubj[:-1]
    yield "ubj-more-behind", ".ubj", ubj + b"Z"
    yield "ubj-key-of-256-MiB", ".ubj", b"{L" + (1 << 28).to_bytes(8, "big")
    yield "ubj-key-of-less-than-nothing", ".ubj", b"{L" + b"\xff" * 8
    yield "ubj-array-of-2^62", ".ubj", b"{U\x01a[$d#L" + (1 << 62).to_bytes(8, "big")
    yield "ubj-array-of-nothing", ".ubj", b"{U\x01a[$Z#L" + (1 << 40).to_bytes(8, "big")
    yield "ubj-deep", ".ubj", b"[" * 200_000
    whole = orjson.loads(booster.save_raw("json"))
    text = orjson.dumps(whole)
    yield "json-half", ".json", text[: len(text) // 2]
    yield "json-deep", ".json", b"[" * 200_000
    yield "json-no-model", ".json", b"{}"
    for name, change in CHANGES.items():
        model = copy.deepcopy(whole)
        change(model["learner"])
        yield f"json-{name}", ".json", orjson.dumps(model)


def as_ubjson(value: Any) -> bytes:
    """Plain data as UBJSON, which XGBoost reads: floats of 32 bits, whole numbers of 64."""
    if isinstance(value, dict):
        inside = b"".join(_sized(name) + as_ubjson(each) for name, each in value.items())
        return b"{" + inside + b"}"
    if isinstance(value, list):
        return b"[#L" + struct.pack(">q", len(value)) + b"".join(map(as_ubjson, value))
    if isinstance(value, str):
        return b"S" + _sized(value)
    return struct.pack(">cf", b"d", value) if isinstance(value, float) else _whole(value)


def _whole(value: int) -> bytes:
    return struct.pack(">cq", b"L", value)


def _sized(text: str) -> bytes:
    return _whole(len(text.encode())) + text.encode()


def _trees(learner: Model) -> Any:
    return learner["gradient_booster"]["model"]["trees"]


def _in_tree(name: str, place: int, value: int) -> Callable[[Model], None]:
    def change(learner: Model) -> None:
        _trees(learner)[1][name][place] = value

    return change


def _about(section: str, name: str, value: str) -> Callable[[Model], None]:
    def change(learner: Model) -> None:
        about = {
            "learner": learner["learner_model_param"],
            "forest": learner["gradient_booster"]["model"]["gbtree_model_param"],
            "tree": _trees(learner)[1]["tree_param"],
        }
        about[section][name] = value

    return change


def _missing_nodes(learner: Model) -> None:
    del _trees(learner)[1]["left_children"][1:]


def _tree_of_a_class(learner: Model) -> None:
    learner["gradient_booster"]["model"]["tree_info"][0] = 77


def _rounds_beyond(learner: Model) -> None:
    learner["gradient_booster"]["model"]["iteration_indptr"][-1] = 1 << 30


CHANGES: dict[str, Callable[[Model], None]] = {
    "cycle": _in_tree("left_children", 0, 0),
    "cycle-further-down": _in_tree("left_children", 1, 0),
    "shared-child": _in_tree("right_children", 0, 1),
    "child-out-of-range": _in_tree("left_children", 0, 99_999),
    "child-below-nothing": _in_tree("left_children", 0, -7),
    "only-child": _in_tree("left_children", 0, -1),
    "column-out-of-range": _in_tree("split_indices", 0, 1_000_000),
    "column-below-nothing": _in_tree("split_indices", 0, -1),
    "wrong-parent": _in_tree("parents", 1, 2),
    "categories-without-any": _in_tree("split_type", 0, 1),
    "missing-nodes": _missing_nodes,
    "tree-of-a-class": _tree_of_a_class,
    "rounds-beyond-the-trees": _rounds_beyond,
    "2^31-columns": _about("learner", "num_feature", "2147483647"),
    "2^31-classes": _about("learner", "num_class", "2147483647"),
    "deep-base-score": _about("learner", "base_score", "[" * 200_000),
    "2^31-trees": _about("forest", "num_trees", "2147483647"),
    "2^31-nodes": _about("tree", "num_nodes", "2147483647"),
    "2^31-scores-a-leaf": _about("tree", "size_leaf_vector", "2147483647"),
}


def hostile_graphs(trees: bytes) -> Iterator[tuple[str, str, bytes]]:
    """Name, ending and bytes of ONNX files; ``trees`` is a whole one of a tree ensemble."""
    yield "onnx-half", ".onnx", trees[: len(trees) // 2]
    yield "onnx-noise", ".onnx", np.random.default_rng(0).bytes(5_000)
    for name, place, value in (
        ("cycle", "nodes_truenodeids", 0),
        ("child-out-of-range", "nodes_falsenodeids", 99_999),
        ("column-out-of-range", "nodes_featureids", 1_000_000),
    ):
        model = onnx.load_model_from_string(trees)
        (changed,) = (a for n in model.graph.node for a in n.attribute if a.name == place)
        changed.ints[0] = value
        yield f"onnx-{name}", ".onnx", model.SerializeToString()
    yield "onnx-external-data", ".onnx", _external()
    yield "onnx-huge-tensor", ".onnx", _plain(_weights(dims=[1 << 40, 1 << 20]))
    yield "onnx-negative-tensor", ".onnx", _plain(_weights(dims=[-4, -1]))
    yield "onnx-endless-loop", ".onnx", _loop()
    yield "onnx-any-shape", ".onnx", _any_shape()
    yield "onnx-other-columns", ".onnx", _plain(_weights(), columns=9)
    yield GREEDY[0], ".onnx", _outer_product()


def _weights(dims: list[int] | None = None) -> Any:
    tensor = helper.make_tensor("w", TensorProto.FLOAT, [COLUMNS, 1], [1.0] * COLUMNS)
    if dims is not None:
        del tensor.dims[:]
        tensor.dims.extend(dims)
    return tensor


def _saved(
    nodes: list[Any], initializers: list[Any], columns: int = COLUMNS, opset: int = 15
) -> bytes:
    rows = helper.make_tensor_value_info("x", TensorProto.FLOAT, [None, columns])
    scores = helper.make_tensor_value_info("y", TensorProto.FLOAT, [None, 1])
    graph = helper.make_graph(nodes, "model", [rows], [scores], initializers)
    imports = [helper.make_opsetid("", opset)]
    return bytes(helper.make_model(graph, opset_imports=imports, ir_version=8).SerializeToString())


def _plain(weights: Any, columns: int = COLUMNS) -> bytes:
    return _saved([helper.make_node("MatMul", ["x", "w"], ["y"])], [weights], columns)


def whole_graph(opset: int = 15) -> bytes:
    """A linear model that nothing is wrong with: missing values are zeros."""
    zero = helper.make_tensor("zero", TensorProto.FLOAT, [], [0.0])
    nodes = [
        helper.make_node("IsNaN", ["x"], ["missing"]),
        helper.make_node("Where", ["missing", "zero", "x"], ["filled"]),
        helper.make_node("MatMul", ["filled", "w"], ["y"]),
    ]
    return _saved(nodes, [_weights(), zero], opset=opset)


def graph_without_missing_values() -> bytes:
    """A linear model that is whole, and gives no number for a row that is not."""
    return _plain(_weights())


def _external() -> bytes:
    weights = _weights()
    weights.ClearField("float_data")
    weights.data_location = TensorProto.EXTERNAL
    weights.external_data.add(key="location", value="/etc/passwd")
    return _plain(weights)


def _loop() -> bytes:
    def flag(name: str) -> Any:
        return helper.make_tensor_value_info(name, TensorProto.BOOL, [])

    step = helper.make_tensor_value_info("i", TensorProto.INT64, [])
    same = [helper.make_node("Identity", ["go"], ["on"])]
    body = helper.make_graph(same, "body", [step, flag("go")], [flag("on")])
    loop = helper.make_node("Loop", ["", "yes"], [], body=body)
    yes = helper.make_tensor("yes", TensorProto.BOOL, [], [True])
    return _saved([loop, helper.make_node("MatMul", ["x", "w"], ["y"])], [yes, _weights()])


def _any_shape() -> bytes:
    nodes = [
        helper.make_node("Cast", ["x"], ["n"], to=TensorProto.INT64),
        helper.make_node("Flatten", ["n"], ["m"], axis=0),
        helper.make_node("ConstantOfShape", ["m"], ["y"]),
    ]
    return _saved(nodes, [])


def _outer_product() -> bytes:
    size = 100_000
    tall = helper.make_tensor("tall", TensorProto.FLOAT, [size, 1], [1.0] * size)
    wide = helper.make_tensor("wide", TensorProto.FLOAT, [1, size], [1.0] * size)
    nodes = [
        helper.make_node("MatMul", ["x", "w"], ["s"]),
        helper.make_node("Mul", ["tall", "wide"], ["much"]),
        helper.make_node("ReduceMax", ["much"], ["most"], keepdims=1),
        helper.make_node("Mul", ["s", "most"], ["y"]),
    ]
    return _saved(nodes, [_weights(), tall, wide])


def written(folder: Path, name: str, ending: str, content: bytes) -> Path:
    """The file, under its name."""
    path = folder / f"{name}{ending}"
    path.write_bytes(content)
    return path
