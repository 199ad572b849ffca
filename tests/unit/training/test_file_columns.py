"""The columns that a model file names are found by the names that users know them by."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import onnx
import pytest
from onnx import TensorProto, helper

from tondo.features import col
from tondo.features.errors import BadInput
from tondo.training.package import MatrixColumn
from tondo.training.package.file_columns import are_default_names, match_columns
from tondo.training.package.intake import ImportSpec, read_input_names, verify_model_file
from tondo.training.package.runtimes import open_runtime

COLUMNS = [
    MatrixColumn("card__mean", col("card__mean")),
    MatrixColumn("shop__mean", col("shop__mean")),
    MatrixColumn("card__count", col("card__count")),
    MatrixColumn("late", col("card__mean") > 3),
    MatrixColumn("card__last", col("card__last"), 2),
]


@pytest.mark.parametrize(
    "names",
    [
        ["late", "card__count", "card__last[0]", "card__last[1]", "shop__mean", "card__mean"],
        ["late", "card:count", "card:last_0", "card:last_1", "shop:mean", "card:mean"],
        ["late", "count", "last.0", "last.1", "shop__mean", "card__mean"],
    ],
)
def test_columns_are_found_by_every_usual_spelling(names: list[str]) -> None:
    """They get the file's order, whose lists stay whole."""
    found = [column.name for column in match_columns(names, COLUMNS)]
    assert found == ["late", "card__count", "card__last", "shop__mean", "card__mean"]


@pytest.mark.parametrize(
    ("names", "message"),
    [
        (["mean", "count"], "the family lacks mean; the file lacks card__mean, shop__mean, late"),
        (["late", "count", "last_1", "last_0", "shop__mean", "card__mean"], "out of order"),
    ],
)
def test_names_that_do_not_fit_are_refused(names: list[str], message: str) -> None:
    """A name that several views have is ambiguous, and half a list is none."""
    with pytest.raises(BadInput, match=message):
        match_columns(names, COLUMNS)


@pytest.mark.parametrize(
    ("names", "expected"), [([], True), (["f0", "f1"], True), (["Column_0"], True), (["f1"], False)]
)
def test_made_up_names_are_positions(names: list[str], expected: bool) -> None:
    """Libraries number the columns of a plain matrix."""
    assert are_default_names(names) is expected


def test_an_onnx_model_with_an_input_for_each_column_gets_one_matrix(tmp_path: Path) -> None:
    """Its inputs name the columns, and its scores stay what they were."""
    nodes = [
        helper.make_node("Sub", ["v__b", "v__a"], ["difference"]),
        helper.make_node("IsNaN", ["difference"], ["missing"]),
        helper.make_node("Where", ["missing", "zero", "difference"], ["score"]),
    ]
    inputs = [
        helper.make_tensor_value_info(name, TensorProto.FLOAT, [None, 1])
        for name in ("v__b", "v__a")
    ]
    output = helper.make_tensor_value_info("score", TensorProto.FLOAT, [None, 1])
    zero = helper.make_tensor("zero", TensorProto.FLOAT, [1], [0])
    graph = helper.make_graph(nodes, "model", inputs, [output], [zero])
    opset = [helper.make_opsetid("", 15)]
    onnx.save(helper.make_model(graph, opset_imports=opset, ir_version=8), tmp_path / "theirs.onnx")
    assert read_input_names(tmp_path / "theirs.onnx") == ["v__b", "v__a"]
    (tmp_path / "model.onnx").write_bytes(
        verify_model_file(tmp_path / "theirs.onnx", ImportSpec(2))
    )
    rows = np.array([[5, 2], [np.nan, 1]], dtype=np.float32)
    assert open_runtime("onnx", tmp_path).predict(rows).tolist() == [3, 0]
