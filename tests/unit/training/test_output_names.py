"""The names of a model's outputs win over their position, or the model is refused."""

from __future__ import annotations

import itertools
import json
import runpy
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import onnxruntime
import pytest
import yaml
from onnx import helper
from skl2onnx.common.data_types import FloatTensorType, StringTensorType
from sklearn.compose import make_column_transformer
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import OneHotEncoder

from tests.support.training.import_cases import OWN, case_of, exported, refusal, served
from tests.support.training.model_checks import prepared
from tests.support.training.output_names import LEVELS, graph
from tondo.features import col
from tondo.features.errors import BadInput
from tondo.training import custom_model, steps
from tondo.training.evaluation_page.remarks import evaluation_warnings
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.mlflow import MlflowSettings, pack_mlflow_model, unpack_model
from tondo.training.package.output_matching import OutputOptions, match_outputs
from tondo.training.package.runtimes import FILES, open_runtime
from tondo.training.trainers.estimators.imported import load_in_process
from tondo.training.trainers.estimators.pickled import import_pickle_in_process
from tondo.training.trainers.importing import import_model_file
from tondo.training.trainers.named_outputs import rebuild_mode, select_output_columns
from tondo.training.trainers.native_import import import_native_model

FRAUD = {"": col("status") == "fraud"}
PRICE = {"": col("price")}
SIZES = {"w": col("width"), "h": col("height")}
VALUE, TARGETS = Answer("value"), Answer("values", ("w", "h"))


@pytest.mark.parametrize(
    ("answer", "labels", "expected", "others"),
    [
        (VALUE, PRICE, "price", "upper price_upper"),
        (VALUE, PRICE, "predicted_price", "output"),
        (VALUE, PRICE, "mean", "upper std"),
        (VALUE, PRICE, "", "cost upper"),
        (VALUE, PRICE, "", "output_0 output_1"),
        (PROBABILITY, FRAUD, "p_fraud", "p_churn probability"),
        (PROBABILITY, FRAUD, "fraud", "ok not_fraud"),
        (PROBABILITY, FRAUD, "probabilities", "logits prediction"),
        (PROBABILITY, FRAUD, "True", "False"),
        (PROBABILITY, FRAUD, "", "p_churn score"),
        (PROBABILITY, FRAUD, "", "output_0 output_1"),
        (PROBABILITY, {"": col("paid") == "no"}, "no", "yes"),
        (PROBABILITY, {"": col("paid") != "yes"}, "", "no yes"),
        (PROBABILITY, {"": col("is_late")}, "late_score", "p_lost"),
        (TARGETS, SIZES, "w h", "d"),
        (TARGETS, SIZES, "width height", ""),
        (TARGETS, SIZES, "", "a b"),
        (LEVELS, PRICE, "p10 p50 p90", "p99"),
        (LEVELS, PRICE, "q0.1 median price_q90", ""),
        (LEVELS, PRICE, "q01 q05 q09", ""),
        (LEVELS, PRICE, "10% 50% 90%", ""),
        (LEVELS, PRICE, "", "lower_0.8 median upper_0.8"),
    ],
)
def test_outputs_are_matched_in_any_order(
    answer: Answer, labels: Any, expected: str, others: str
) -> None:
    """Nothing is matched where the names leave a choice."""
    for names in itertools.permutations([*expected.split(), *others.split()]):
        indexes = match_outputs(names, answer, OutputOptions(labels))
        assert [names[index] for index in indexes] == expected.split()


@pytest.mark.parametrize("names", ["q0.25 q0.5 q0.75", "p5 p50 p95", "25 50 75", "low p50 p95"])
def test_other_quantile_levels_are_refused(names: str) -> None:
    """Instead of being relabeled."""
    with pytest.raises(BadInput, match="predicts the quantiles"):
        match_outputs(names.split(), LEVELS, OutputOptions(PRICE))


def scores(fitted: Any, answer: Answer, rows: Any, folder: Path) -> Any:
    """What a fitted model answers in its runtime."""
    (folder / FILES[fitted.framework]).write_bytes(fitted.model)
    runtime = open_runtime(fitted.framework, folder, answer)
    try:
        return runtime.predict(rows)
    finally:
        runtime.close()


def test_onnx_serves_the_named_output_or_asks(tmp_path: Path) -> None:
    """The label or the option names it, and the import says which it is."""
    content = graph(
        ["price", "upper"],
        helper.make_node("Sub", ["x", "one"], ["price"]),
        helper.make_node("Add", ["x", "one"], ["upper"]),
    )
    case = case_of(content, tmp_path / "m.onnx", ["amount"], "value")
    assert "--model-output price" in refusal(case)
    _, dataset, options = prepared(case, tmp_path)
    rows = np.arange(5, dtype=np.float32)[:, None]
    for name, outputs in (
        ("price", OutputOptions(PRICE)),
        ("upper", OutputOptions(PRICE, ("upper",))),
    ):
        fitted = import_native_model(
            case.file, dataset, replace(options, outputs=outputs), load=load_in_process
        )
        (expected,) = onnxruntime.InferenceSession(content).run([name], {"x": rows})
        assert scores(fitted, VALUE, rows, tmp_path).tolist() == expected.ravel().tolist()
        assert f"serving model output {name}" in "; ".join(map(str, fitted.remarks))


def test_a_chosen_column_of_a_classifier_is_served_as_it_is(tmp_path: Path) -> None:
    """The classes of the graph do not turn it into its complement."""
    from skl2onnx import to_onnx

    rows = OWN[["items"]].to_numpy(np.float32)
    model = LogisticRegression().fit(rows, np.where(rows[:, 0] > 5, "fraud", "ok"))
    content = to_onnx(model, rows[:1], options={"zipmap": "columns"}).SerializeToString()
    case = case_of(content, tmp_path / "m.onnx", ["items"])
    _, dataset, options = prepared(case, tmp_path)
    options = replace(options, outputs=OutputOptions(FRAUD, ("sfraud",)))
    fitted = import_native_model(case.file, dataset, options, load=load_in_process)
    expected = model.predict_proba(rows)[:, 0]
    np.testing.assert_allclose(scores(fitted, PROBABILITY, rows, tmp_path), expected, atol=1e-5)


def test_onnx_that_mixes_its_rows_is_refused(tmp_path: Path) -> None:
    """With that reason, not for its missing values."""
    content = graph(
        ["y"],
        helper.make_node("ReduceMean", ["x"], ["mean"], axes=[0]),
        helper.make_node("Sub", ["x", "mean"], ["y"]),
    )
    case = case_of(content, tmp_path / "m.onnx", ["amount"], "value")
    assert "depends on its batch" in refusal(case)


def test_onnx_does_not_read_a_missing_text_as_the_empty_one(tmp_path: Path) -> None:
    """It answers as scikit-learn does."""
    rows = OWN[["city", "items"]].fillna({"city": ""})
    encoder = make_column_transformer(
        (OneHotEncoder(handle_unknown="ignore"), ["city"]), remainder="passthrough"
    )
    model = make_pipeline(encoder, LogisticRegression()).fit(rows, rows.city == "")
    content = exported(
        model, [("city", StringTensorType([None, 1])), ("items", FloatTensorType([None, 1]))]
    )
    probes = rows.head(3).assign(city=[None, "", "atlantis"])
    _, answers = served(case_of(content, tmp_path / "m.onnx", ["city", "items"]), probes)
    np.testing.assert_allclose(answers, model.predict_proba(probes)[:, 1], atol=1e-5)


def test_tensors_and_outputs_of_a_signature_are_names(tmp_path: Path) -> None:
    """They reach the import through the packed file."""
    spec = {"dtype": "float64", "shape": [-1]}
    inputs = [{"name": name, "type": "tensor", "tensor-spec": spec} for name in "nba"]
    outputs = [{"name": name, "type": "double"} for name in "hw"]
    signature = {"inputs": json.dumps(inputs), "outputs": json.dumps(outputs)}
    flavors = {"sklearn": {"pickled_model": "model.pkl"}}
    (tmp_path / "MLmodel").write_text(yaml.dump({"flavors": flavors, "signature": signature}))
    (tmp_path / "model.pkl").touch()
    with unpack_model(pack_mlflow_model(tmp_path, tmp_path)) as (_, logged):
        assert (logged.columns, logged.outputs) == (("n", "b", "a"), ("h", "w"))


@pytest.mark.thorough
def test_targets_follow_the_output_signature(tmp_path: Path) -> None:
    """Names that the family lacks get a question."""
    rows = np.arange(5, dtype=np.float32)[:, None]
    model = LinearRegression().fit(rows, np.hstack([rows * 2, rows + 7]))
    case = case_of(model, tmp_path / "m.joblib", ["items"], "value")
    _, dataset, options = prepared(case, tmp_path)
    dataset = replace(dataset, answer=TARGETS)
    fitted = import_model_file(
        case.file, dataset, replace(options, logged=MlflowSettings(outputs=("h", "w")))
    )
    expected = model.predict(rows)[:, ::-1]
    np.testing.assert_allclose(scores(fitted, TARGETS, rows, tmp_path), expected, atol=1e-4)
    assert "by position" not in "; ".join(map(str, fitted.remarks))
    with pytest.raises(BadInput, match="outputs are a, b"):
        import_model_file(
            case.file, dataset, replace(options, logged=MlflowSettings(outputs=("a", "b")))
        )


CLASSES = """
import pandas as pd


class Both:
    def predict(self, rows):
        fraud = (rows.form__items.fillna(0) / 100).clip(0, 1)
        return pd.DataFrame({"fraud": fraud, "ok": 1 - fraud})


class Negative(Both):
    def predict(self, rows):
        return super().predict(rows).ok.rename("p_ok")


class Synonym(Both):
    def predict(self, rows):
        return super().predict(rows).fraud.rename("p_chargeback")
"""


@pytest.mark.thorough
def test_the_columns_of_a_class_are_matched_with_the_label(tmp_path: Path) -> None:
    """A class that needs no choice keeps its bytes, and so its digest."""
    (tmp_path / "project.yaml").touch()
    (tmp_path / "rules.py").write_text(CLASSES)
    classes = runpy.run_path(str(tmp_path / "rules.py"))
    _, dataset, _ = prepared(case_of(b"", tmp_path / "m.pkl", ["items"]), tmp_path)
    both, negative, synonym = (
        custom_model(classes[name], dataset) for name in ("Both", "Negative", "Synonym")
    )
    options = OutputOptions(FRAUD)
    fitted = select_output_columns(both, dataset, options)
    assert scores(fitted, PROBABILITY, np.array([[20.0]], object), tmp_path).tolist() == [0.2]
    assert select_output_columns(synonym, dataset, options).model == synonym.model
    with pytest.raises(BadInput, match="probability of another class"):
        select_output_columns(negative, dataset, options)
    with rebuild_mode():
        assert select_output_columns(negative, dataset, options).model == negative.model


def test_remarks_are_about_the_column_that_they_name(tmp_path: Path) -> None:
    """An imported model may read fewer columns than the family has, in another order."""
    model = LogisticRegression().fit(OWN[["amount", "items"]].fillna(0), OWN["items"] > 5)
    case = case_of(model, tmp_path / "m.joblib", ["price", "items", "amount"])
    case = replace(case, rows=case.rows.assign(price=1.0))
    context, dataset, options = prepared(case, tmp_path)
    package = steps.assemble(
        context, dataset, import_pickle_in_process(case.file, dataset, options)
    )
    assert not [
        text
        for text in evaluation_warnings(context.model, dataset, package)
        if "all rows" in str(text)
    ]
