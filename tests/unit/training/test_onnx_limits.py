"""Every standard ONNX operator is accepted, and no row can block or exhaust its server."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import onnxruntime
import pytest
from onnx import TensorProto, helper, numpy_helper
from onnx.helper import make_node

from tests.support.training.networks import onnx_package
from tondo.features.errors import DamagedData
from tondo.features.system import fibers
from tondo.serving.models.batch_profile import with_batching
from tondo.training.package import intake, open_runtime, row_limits
from tondo.training.package.answer import Answer
from tondo.training.package.intake import ImportSpec, ingest_model_file, verify_model_file
from tondo.training.package.own_code.process import CodeFailed, ProcessEnded
from tondo.training.package.runtimes import onnx as onnx_runtime
from tondo.training.package.runtimes.onnx import OnnxSession
from tondo.training.package.runtimes.onnx_process import OnnxProcessRuntime
from tondo.training.package.structure.onnx import check_onnx
from tondo.training.package.structure.onnx_costs import has_fixed_cost
from tondo.training.package.structure.onnx_graphs import load_for_analysis
from tondo.training.package.validation import validate_in_child

VALUE = Answer("value")
ML = "ai.onnx.ml"
OPSETS = [helper.make_opsetid(*each) for each in (("", 17), (ML, 5), ("own", 1))]


def tensor(name: str, kind: int = TensorProto.FLOAT, shape: Any = None) -> Any:
    return helper.make_tensor_value_info(name, kind, shape)


def constant(name: str, value: Any) -> Any:
    return make_node("Constant", [], [name], value=numpy_helper.from_array(np.array(value)))


def model(*nodes: Any, functions: Any = (), kind: int = TensorProto.FLOAT) -> bytes:
    graph = helper.make_graph(nodes, "g", [tensor("x", kind, ["n", 1])], [tensor("y")])
    proto = helper.make_model(graph, opset_imports=OPSETS, ir_version=8, functions=functions)
    return bytes(proto.SerializeToString())


def written(folder: Path, content: bytes) -> Path:
    (folder / "model.onnx").write_bytes(content)
    return folder / "model.onnx"


def rows(*values: float) -> Any:
    return np.array(values, np.float32)[:, None]


def branches(*nodes: Any) -> list[Any]:
    """Runs nodes that compute ``r`` in both branches of an If, and returns it as ``y``."""
    branch = helper.make_graph(nodes, "branch", [], [tensor("r")])
    choice = make_node("If", ["yes"], ["y"], then_branch=branch, else_branch=branch)
    return [constant("yes", True), choice]


def in_function(*nodes: Any) -> bytes:
    function = helper.make_function("own", "Step", ["x"], ["r"], nodes, OPSETS)
    return model(make_node("Step", ["x"], ["y"], domain="own"), functions=[function])


def size_from_value() -> list[Any]:
    """Computes ``n``, a list with the row's value, and 0 if that is missing."""
    return [
        constant("flat", [1]),
        constant("none", np.float32(0)),
        make_node("IsNaN", ["x"], ["is_missing"]),
        make_node("Where", ["is_missing", "none", "x"], ["filled"]),
        make_node("Reshape", ["filled", "flat"], ["value"]),
        make_node("Cast", ["value"], ["n"], to=TensorProto.INT64),
    ]


def looping() -> list[Any]:
    """Repeats nothing ``x`` times, which ONNX Runtime cannot interrupt."""
    state = [tensor("go", TensorProto.BOOL, []), tensor("v")]
    body = helper.make_graph([], "body", [tensor("i", TensorProto.INT64, []), *state], state)
    return [*size_from_value(), make_node("Loop", ["n", "", "filled"], ["y"], body=body)]


def expanding() -> list[Any]:
    return [
        *size_from_value(),
        make_node("Expand", ["filled", "n"], ["copies"]),
        make_node("ReduceMax", ["copies"], ["y"]),
    ]


def trees(true_id: int = 1, column: int = 0) -> Any:
    """A tree of two splits and three leaves."""
    return make_node(
        *("TreeEnsemble", ["x"], ["r"]),
        domain=ML,
        n_targets=1,
        tree_roots=[0],
        nodes_modes=numpy_helper.from_array(np.zeros(2, np.uint8)),
        nodes_splits=numpy_helper.from_array(np.array([5, 2], np.float32)),
        nodes_featureids=[0, column],
        nodes_truenodeids=[true_id, 0],
        nodes_trueleafs=[0, 1],
        nodes_falsenodeids=[2, 1],
        nodes_falseleafs=[1, 1],
        leaf_targetids=[0, 0, 0],
        leaf_weights=numpy_helper.from_array(np.array([10, 20, 30], np.float32)),
    )


def external_constant() -> Any:
    node = constant("r", np.float32(1))
    node.attribute[0].t.data_location = TensorProto.EXTERNAL
    return node


NESTINGS = {
    "branch": lambda node: model(*branches(node)),
    "function": in_function,
}


@pytest.mark.parametrize("nesting", NESTINGS)
def test_checks_reach_nested_nodes(tmp_path: Path, nesting: str) -> None:
    nest = NESTINGS[nesting]
    check_onnx(nest(trees()), 1)
    runtime = open_runtime("onnx", written(tmp_path, nest(trees())).parent, VALUE)
    assert runtime.predict(rows(1, 3, 9)).tolist() == [10, 20, 30]
    for node, reason in (
        (trees(true_id=0), "cycle"),
        (trees(true_id=2), "does not exist"),
        (trees(column=1), "column 1"),
        (external_constant(), "another file"),
        (make_node("Gelu", ["x"], ["r"], domain="com.microsoft"), "com.microsoft.Gelu"),
    ):
        with pytest.raises(DamagedData, match=reason):
            check_onnx(nest(node), 1)


def test_all_custom_operators_are_named_at_once() -> None:
    """A function cannot stand for an operator that ONNX Runtime would use instead of it."""
    body = [make_node("Neg", ["x"], ["r"])]
    content = model(
        make_node("Gelu", ["x"], ["a"], domain="com.microsoft"),
        make_node("Affine", ["a"], ["b"]),
        make_node("Mine", ["b"], ["y"], domain="own"),
        functions=[helper.make_function("com.microsoft", "Gelu", ["x"], ["r"], body, OPSETS)],
    )
    with pytest.raises(DamagedData, match=r": Affine, com\.microsoft\.Gelu, own\.Mine\b"):
        check_onnx(content, 1)


def test_a_recursive_function_is_refused() -> None:
    with pytest.raises(DamagedData, match="functions are invalid"):
        check_onnx(in_function(make_node("Step", ["x"], ["r"], domain="own")), 1)


def test_missing_values_are_filled_for_subgraphs_too(tmp_path: Path) -> None:
    path = written(tmp_path, model(*branches(make_node("Neg", ["x"], ["r"]))))
    written(tmp_path, verify_model_file(path, ImportSpec(1, VALUE, (7.0,), fills_as_needed=True)))
    assert open_runtime("onnx", tmp_path, VALUE).predict(rows(np.nan, 2)).tolist() == [-7, -2]


def test_categories_are_found_in_functions_but_not_in_branches(tmp_path: Path) -> None:
    encoder = make_node(
        "LabelEncoder", ["x"], ["r"], domain=ML, keys_strings=["a"], values_floats=[4.0]
    )
    function = helper.make_function("own", "Step", ["x"], ["r"], [encoder], OPSETS)
    call, spec = make_node("Step", ["x"], ["y"], domain="own"), ImportSpec(1, VALUE, categories=[2])
    path = written(tmp_path, model(call, functions=[function], kind=TensorProto.STRING))
    written(tmp_path, verify_model_file(path, spec))
    assert open_runtime("onnx", tmp_path, VALUE).predict(rows(0, 1)).tolist() == [4, 0]
    with pytest.raises(DamagedData, match="strings inside If"):
        verify_model_file(
            written(tmp_path, model(*branches(encoder), kind=TensorProto.STRING)), spec
        )


def test_cost_is_fixed_unless_values_decide_a_size() -> None:
    from_shape = [make_node("Shape", ["x"], ["n"]), make_node("Expand", ["x", "n"], ["y"])]
    nested = [*size_from_value(), *branches(make_node("Expand", ["x", "n"], ["r"]))]
    decided = [make_node("IsNaN", ["x"], ["yes"]), branches(make_node("Neg", ["x"], ["r"]))[1]]
    assert has_fixed_cost(load_for_analysis(model(*from_shape)))
    for nodes in (looping(), expanding(), expanding()[::-1], nested, decided):
        assert not has_fixed_cost(load_for_analysis(model(*nodes)))


def test_large_batches_are_scored_in_parts(tmp_path: Path) -> None:
    """At once, these rows would take 800 MB."""
    nodes = [constant("size", [1, 100_000]), make_node("Expand", ["x", "size"], ["copies"])]
    written(tmp_path, model(*nodes, make_node("ReduceMax", ["copies"], ["y"], axes=[1])))
    runtime = open_runtime("onnx", tmp_path, VALUE)
    assert isinstance(runtime, OnnxSession)
    assert runtime.rows_per_call == (16 << 20) // 100_001
    assert runtime.predict(rows(*range(2_000))).tolist() == [*range(2_000)]


def test_without_the_onnx_library_rows_are_still_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(onnx_runtime, "is_module_missing", lambda _: True)
    assert onnx_runtime.plan_calls(model(*size_from_value())) == 1
    assert onnx_runtime.plan_calls(model(*expanding())) is None


@pytest.mark.thorough
def test_an_endless_row_fails_alone_and_leaves_the_loop_free(tmp_path: Path) -> None:
    path = written(tmp_path, model(*looping()))

    async def serve(runtime: OnnxProcessRuntime) -> None:
        endless = fibers.start(runtime.predict, rows(1, 1e15))
        assert isinstance(endless, asyncio.Future)  # it waits without blocking this thread
        assert (await fibers.run(runtime.predict, rows(*range(70)))).tolist() == [*range(70)]
        with pytest.raises(ProcessEnded, match="CPU time for one row"):
            await endless

    with closing(OnnxProcessRuntime(path, VALUE, "cpu", row_seconds=0.2)) as runtime:
        asyncio.run(serve(runtime))
        assert "failed 1 times" in runtime.health_warning()


@pytest.mark.thorough
def test_a_greedy_row_fails_alone(tmp_path: Path) -> None:
    package = onnx_package(tmp_path, *expanding()[:-2], *_at_least_one_copy())
    assert validate_in_child(package.path, package.digest).largest_difference == 0
    with closing(package.open_runtime()) as runtime:
        scorer = with_batching(package, runtime, package.warm(runtime), 50)
        with pytest.raises(CodeFailed, match="more than 1 GiB of memory for one row"):
            scorer.predict(rows(4e8))
        assert scorer.predict(rows(1e7, 3)).tolist() == [1e7, 3]


def _at_least_one_copy() -> list[Any]:
    return [
        make_node("Max", ["n", "flat"], ["count"]),
        make_node("Expand", ["filled", "count"], ["copies"]),
        make_node("ReduceMax", ["copies"], ["y"]),
    ]


@pytest.mark.thorough
def test_a_model_whose_every_row_is_greedy_is_refused(tmp_path: Path) -> None:
    nodes = [constant("size", [1, 400_000_000]), make_node("Expand", ["x", "size"], ["copies"])]
    path = written(tmp_path, model(*nodes, make_node("ReduceMax", ["copies"], ["y"], axes=[1])))
    with pytest.raises(DamagedData, match="more than 1 GiB of memory for one row"):
        ingest_model_file(path, ImportSpec(1, VALUE))


def test_a_slow_model_is_tried_with_few_rows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may also fail for tokens outside its vocabulary."""
    monkeypatch.setattr(row_limits, "_TRIAL_SECONDS", 0)
    run, counts = onnxruntime.InferenceSession.run, list[int]()

    def counting_run(session: Any, outputs: Any, inputs: Any) -> Any:
        counts.append(len(inputs["x"]))
        return run(session, outputs, inputs)

    monkeypatch.setattr(onnxruntime.InferenceSession, "run", counting_run)
    content = model(
        constant("table", np.arange(5, dtype=np.float32)),
        make_node("Cast", ["x"], ["tokens"], to=TensorProto.INT64),
        make_node("Gather", ["table", "tokens"], ["y"]),
    )
    spec = ImportSpec(1, VALUE, (3.0,), fills_as_needed=True)
    written(tmp_path, intake.verify_model_file(written(tmp_path, content), spec))
    assert sum(counts) < 12
    assert open_runtime("onnx", tmp_path, VALUE).predict(rows(2)).tolist() == [2]
