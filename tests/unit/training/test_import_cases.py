"""Imported models get their classes and types by name, or are refused with the true reason."""

from __future__ import annotations

import json
import os
import time
from itertools import accumulate
from pathlib import Path
from typing import Any

import lightgbm
import numpy as np
import onnxruntime
import pandas as pd
import pytest
import xgboost
from skl2onnx.common.data_types import FloatTensorType, StringTensorType
from sklearn.compose import make_column_transformer
from sklearn.ensemble import RandomForestClassifier
from sklearn.feature_extraction.text import CountVectorizer
from sklearn.linear_model import LogisticRegression, Ridge
from sklearn.naive_bayes import GaussianNB
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer, OneHotEncoder, OrdinalEncoder, StandardScaler
from sklearn.svm import LinearSVC

from tests.support.training.generated_models import LEVELS, Case
from tests.support.training.import_cases import (
    FAMILY,
    LATE,
    ONE_HOT,
    OWN,
    TREES,
    as_text,
    case_of,
    exported,
    refusal,
    served,
)
from tests.support.training.model_checks import imported, prepared
from tondo.features import col
from tondo.features.errors import BadInput
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.class_matching import ClassOptions, match_classes
from tondo.training.package.contributions import compute_contributions
from tondo.training.package.output_matching import describe_served_outputs
from tondo.training.package.own_code.estimator import answers
from tondo.training.trainers.estimators import converters, pickled


@pytest.mark.parametrize(
    ("classes", "label", "index"),
    [
        (["fraud", "ok"], col("y") == "fraud", 0),
        (["fraud", "ok"], col("y") != "ok", 0),
        (["fraud", "ok", "review"], col("y") == "review", 2),
        (["2", "4"], col("y") == 2, 0),
        ([1, 2], col("y") == "1", 0),
        (["Y", "N"], col("y"), 0),
        (["False", "True"], col("y") > 100, 1),
        ([0.0, 1.0], col("y") == "fraud", 1),
        ([-1, 1], col("y"), 1),
        ([], col("y"), 1),
    ],
)
def test_the_positive_class_is_found_by_name(classes: list[Any], label: Any, index: int) -> None:
    """By the comparison in the label, or by the usual words for true and false."""
    match = match_classes(classes, PROBABILITY, ClassOptions(label))
    assert match is not None
    assert match.indexes == (index,)


@pytest.mark.parametrize(
    ("classes", "answer", "options", "words"),
    [
        (["ham", "spam"], PROBABILITY, ClassOptions(col("y")), "--positive-class ham"),
        ([1, 2], PROBABILITY, ClassOptions(col("y")), "--positive-class 1"),
        (["a", "b", "c"], PROBABILITY, ClassOptions(col("y") != "a"), "--positive-class"),
        (["a", "b"], PROBABILITY, ClassOptions(positive="c"), "one of a, b"),
        (["a", "b"], Answer("classes", ("a", "c")), ClassOptions(), "--classes"),
        ([0, 1], Answer("classes", ("a", "c")), ClassOptions(classes=("a", "a")), "--classes"),
        ([], Answer("value"), ClassOptions(positive="a"), "Remove --positive-class"),
    ],
)
def test_classes_are_not_guessed(
    classes: list[Any], answer: Answer, options: ClassOptions, words: str
) -> None:
    """The hint names the option that decides."""
    with pytest.raises(BadInput) as refused:
        match_classes(classes, answer, options)
    assert words in refused.value.hint


def test_a_forest_routes_gaps_as_in_scikit_learn(tmp_path: Path) -> None:
    """Although no row of the family has one; and it is still served as ONNX."""
    model = RandomForestClassifier(**TREES).fit(OWN[["items", "price"]], LATE)
    rows = pd.DataFrame({"items": [None, 8, None], "price": [0.3, None, None]}, dtype=object)
    framework, scores = served(case_of(model, tmp_path / "m.joblib", ["price", "items"]), rows)
    assert framework == "onnx"
    assert scores == pytest.approx(model.predict_proba(rows.astype(float))[:, 1], abs=1e-5)


@pytest.mark.thorough
def test_functions_in_a_pipeline_get_integers_and_none(tmp_path: Path) -> None:
    """A gap in one row does not turn the integers of the others into floats."""
    fields = ["items", "city"]
    model = make_pipeline(FunctionTransformer(as_text), ONE_HOT, LogisticRegression())
    case = case_of(model.fit(OWN[fields], LATE), tmp_path / "m.joblib", fields)
    _, dataset, options = prepared(case, tmp_path)
    fitted = pickled.import_pickle_in_process(case.file, dataset, options)
    rows = FAMILY[fields][150:250].astype({"items": int})
    assert fitted.expected == pytest.approx(model.predict_proba(rows)[:, 1])
    about = {"codes": None, "classes": [1], "forms": {"items": {"dtype": "int64"}}}
    mixed = pd.DataFrame({"items": [8.0, np.nan, 1.0], "city": ["rome"] * 3})
    alone = [
        model.predict_proba(pd.DataFrame({"items": [n], "city": "rome"})) for n in (8, np.nan, 1)
    ]
    assert answers(model, about, mixed) == pytest.approx([each[0, 1] for each in alone])


@pytest.mark.parametrize(
    ("model", "fields", "words"),
    [
        (LogisticRegression(), ["items"], "is not fitted"),
        ({"model": 1}, ["items"], "contains a dict, which cannot predict"),
        (b"not a pickle", ["items"], "is damaged"),
        (LinearSVC().fit(OWN[["items"]], LATE), ["items"], "CalibratedClassifierCV"),
        (Ridge().fit(OWN[["items"]], LATE), ["items"], "answer='value'"),
        (
            GaussianNB().fit(OWN[["items"]].set_axis(["town"], axis=1), LATE),
            ["town"],
            "strings like",
        ),
        (
            make_pipeline(OneHotEncoder(), GaussianNB())
            .set_params(onehotencoder__sparse_output=False)
            .fit(pd.DataFrame({"town": ["Ulm", "Bern"]}), [0, 1]),
            ["town"],
            "handle_unknown='ignore'",
        ),
    ],
)
def test_a_pickle_that_cannot_answer_is_refused_with_the_reason(
    model: Any, fields: list[str], words: str, tmp_path: Path
) -> None:
    """Instead of the library's own error, later on."""
    assert words in refusal(case_of(model, tmp_path / "m.joblib", fields))


def with_batch_mean(rows: pd.DataFrame) -> pd.DataFrame:
    """Subtracts the mean of whatever rows it gets."""
    return rows - rows.mean()


def test_a_pipeline_whose_answers_depend_on_the_batch_is_refused(tmp_path: Path) -> None:
    """Its evaluation would say nothing about requests."""
    model = make_pipeline(FunctionTransformer(with_batch_mean), LogisticRegression())
    case = case_of(model.fit(OWN[["items"]], LATE), tmp_path / "m.joblib", ["items"])
    assert "depends on the other rows" in refusal(case)


def test_a_pipeline_fitted_on_an_array_of_objects_gets_texts(tmp_path: Path) -> None:
    """Its columns have no names, so they are the family's in their order."""
    fields = ["zone", "items"]
    parts = make_column_transformer((ONE_HOT, [0]), (StandardScaler(), [1]))
    model = make_pipeline(parts, LogisticRegression()).fit(OWN[fields].to_numpy(), LATE)
    case = case_of(model, tmp_path / "m.joblib", fields)
    fitted = pickled.import_pickle_in_process(case.file, *prepared(case, tmp_path)[1:])
    rows = FAMILY[fields][150:250].to_numpy()
    assert fitted.expected == pytest.approx(model.predict_proba(rows)[:, 1])


class Calls:
    """A pickle that calls a function when it is loaded."""

    def __init__(self, *call: Any) -> None:
        self._call = call

    def __reduce__(self) -> Any:
        return self._call[0], self._call[1:]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("content", "words"),
    [
        (Calls(time.sleep, 600), "did not load within the time limit of 10 s"),
        (Calls(bytearray, 6 << 30), "needs more memory than the limit of 4.3 GB"),
        (Calls(os._exit, 0), "terminated the process that was loading it"),
    ],
)
def test_reading_a_pickle_has_limits(
    content: Calls, words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The child process ends, and the error says which limit it reached."""
    monkeypatch.setattr(pickled, "LOAD_SECONDS", 10)
    case = case_of(content, tmp_path / "m.joblib", ["items"])
    with pytest.raises(BadInput, match=words):
        pickled.import_pickle(case.file, prepared(case, tmp_path)[1])


def test_lightgbm_reads_integer_codes_as_they_are(tmp_path: Path) -> None:
    """With ``categorical_feature`` and no pandas categories, the numbers are the categories."""
    model = lightgbm.LGBMClassifier(**TREES, verbose=-1, min_data_per_group=5, cat_smooth=1)
    model.fit(OWN[["items", "price"]], LATE, categorical_feature=["items"])
    assert "cat_boundaries" in model.booster_.model_to_string()
    rows = pd.DataFrame({"items": [*range(10), 99, None], "price": 0.2}, dtype=object)
    _, scores = served(case_of(model, tmp_path / "m.txt", ["price", "items"]), rows)
    assert scores == pytest.approx(model.predict_proba(rows.astype(float))[:, 1])


def test_a_round_number_at_a_threshold_goes_the_same_way(tmp_path: Path) -> None:
    """LightGBM splits 0.1 from 0.3 at 0.2, which is larger as float32."""
    model = lightgbm.LGBMRegressor(**TREES, verbose=-1).fit(OWN[["price"]], OWN["price"] > 0.2)
    rows = pd.DataFrame({"price": [0.1, 0.2, 0.2000001, 0.3]})
    _, scores = served(case_of(model, tmp_path / "m.txt", ["price"], "value"), rows)
    assert scores == pytest.approx(model.predict(rows))


def test_a_file_that_needs_more_than_float32_gets_it(tmp_path: Path) -> None:
    """As float32, seconds since 1970 would be rounded to 128 s."""
    model = lightgbm.LGBMRegressor(**TREES, verbose=-1).fit(OWN[["stamp"]], OWN["stamp"] % 100)
    _, scores = served(case_of(model, tmp_path / "m.txt", ["stamp"], "value"), OWN[["stamp"]])
    assert scores == pytest.approx(model.predict(OWN[["stamp"]]))


def test_linear_trees_are_explained(tmp_path: Path) -> None:
    """LightGBM has no SHAP values for them, so they are sampled."""
    fields = ["items", "price"]
    model = lightgbm.LGBMRegressor(**TREES, verbose=-1, linear_tree=True).fit(OWN[fields], LATE)
    package = imported(case_of(model, tmp_path / "m.txt", fields, "value"), tmp_path)
    matrix = package.prepare_table(package.samples())[:2]
    explained = compute_contributions(package, package.open_runtime(), matrix)
    assert explained.total.ravel() == pytest.approx(package.open_runtime().predict(matrix))


def test_another_quantile_is_refused(tmp_path: Path) -> None:
    """The family would call the 5% quantile its 10% quantile."""
    options = {"objective": "reg:quantileerror", "quantile_alpha": [0.05, 0.5, 0.95]}
    model = xgboost.XGBRegressor(**TREES, **options).fit(OWN[["items"]], OWN["price"])
    case = case_of(model, tmp_path / "m.ubj", ["items"], "quantiles")
    assert "quantiles 0.05, 0.5, 0.95, but the family has 0.1" in refusal(case)


def test_category_names_that_xgboost_cut_off_are_not_guessed(tmp_path: Path) -> None:
    """The family's rows do not have the last one, of which only the start is stored."""
    towns = pd.Categorical(OWN["town"], [*LEVELS["town"], "Växjö"])
    model = xgboost.XGBClassifier(**TREES, enable_categorical=True)
    model.fit(pd.DataFrame({"town": towns}), LATE)
    case = case_of(model, file := tmp_path / "m.json", ["town"])
    # XGBoost 3.2 counted characters, and stored only that many bytes.
    data, names = json.loads(file.read_text()), [*towns.categories]
    offsets = [0, *accumulate(map(len, names))]
    encoding = {"offsets": offsets, "values": [*"".join(names).encode()[: offsets[-1]]]}
    data["learner"]["gradient_booster"]["model"]["cats"]["enc"] = [encoding]
    file.write_text(json.dumps(data))
    assert "truncated the category names" in refusal(case)


@pytest.mark.parametrize(
    "options", [{"zipmap": "columns"}, {"zipmap": False, "output_class_labels": True}, {}]
)
@pytest.mark.parametrize("model", [LogisticRegression(), GaussianNB()])
def test_onnx_scores_are_found_among_its_outputs(
    model: Any, options: dict[str, Any], tmp_path: Path
) -> None:
    """The positive class is the first, and a missing number becomes the median."""
    model.fit(OWN[["items"]].to_numpy(), np.where(LATE, "late", "on time"))
    content = exported(model, [("X", FloatTensorType([None, 1]))], **options)
    case = case_of(content, tmp_path / "m.onnx", ["items"])
    case.options["positive_class"] = "late"
    _, scores = served(case, pd.DataFrame({"items": [1, 8, None]}, dtype=object))
    median = FAMILY["items"][:150].median()
    assert scores == pytest.approx(model.predict_proba([[1], [8], [median]])[:, 0], abs=1e-5)


@pytest.mark.parametrize(
    "encoder", [ONE_HOT, OrdinalEncoder(handle_unknown="use_encoded_value", unknown_value=-1)]
)
def test_onnx_tells_the_texts_of_joined_inputs_apart(encoder: Any, tmp_path: Path) -> None:
    """A text that only the other column knows is unseen."""
    fields = ["town", "zone"]
    columns = make_column_transformer((encoder, fields), sparse_threshold=0)
    model = make_pipeline(columns, LogisticRegression()).fit(OWN[fields], LATE)
    content = exported(
        model, [(name, StringTensorType([None, 1])) for name in fields], zipmap=False
    )
    rows = pd.DataFrame({"town": ["Köln", "1", "Ulm"], "zone": ["10", "2", "Ulm"]})
    _, scores = served(case_of(content, tmp_path / "m.onnx", ["zone", "town"]), rows)
    feed = {name: rows[[name]].to_numpy(object) for name in fields}
    assert scores == pytest.approx(onnxruntime.InferenceSession(content).run(None, feed)[1][:, 1])


@pytest.mark.parametrize(
    ("step", "columns", "words"),
    [
        (CountVectorizer(), "town", "must be categories"),
        (OneHotEncoder(), ["town"], "fails on unknown or missing categories"),
    ],
)
def test_onnx_texts_that_cannot_be_served_are_refused(
    step: Any, columns: Any, words: str, tmp_path: Path
) -> None:
    """The pipeline itself can be imported instead."""
    parts = make_column_transformer((step, columns), ("passthrough", ["price"]))
    model = make_pipeline(parts, LogisticRegression()).fit(OWN[["town", "price"]], LATE)
    inputs = [("town", StringTensorType([None, 1])), ("price", FloatTensorType([None, 1]))]
    message = refusal(case_of(exported(model, inputs), tmp_path / "m.onnx", ["town", "price"]))
    assert words in message
    assert "joblib" in message


def test_the_hint_suggests_no_order_of_classes() -> None:
    """A wrong example would be copied, and swap the classes."""
    with pytest.raises(BadInput) as refused:
        match_classes(["x", "y", "z"], Answer("classes", ("a", "b", "c")), ClassOptions())
    assert "--classes with the family's classes (a, b, c), separated" in refused.value.hint


def test_targets_that_are_matched_by_position_are_remarked_on() -> None:
    """Nothing in a model says which output is which target."""
    assert "by position, as width, height" in "; ".join(
        map(str, describe_served_outputs((), Answer("values", ("width", "height"))))
    )
    assert not "; ".join(map(str, describe_served_outputs((), Answer("value"))))


@pytest.mark.parametrize("form", ["file", "estimator", "booster"])
def test_a_one_vs_all_model_is_not_called_damaged(form: str, tmp_path: Path) -> None:
    """It is refused for its objective."""
    model = lightgbm.LGBMClassifier(objective="multiclassova", verbose=-1, **TREES)
    model.fit(OWN[["items"]], OWN["items"] % 3)
    file = tmp_path / ("m.txt" if form == "file" else "m.joblib")
    case = case_of(model.booster_ if form == "booster" else model, file, ["items"], "classes")
    case.rows["y"] = np.arange(len(FAMILY)) % 3
    with pytest.raises(BadInput, match="objective multiclassova scores classes independently"):
        imported(case, tmp_path)


def test_a_one_vs_all_model_in_a_pipeline_is_not_called_damaged(tmp_path: Path) -> None:
    """Its own probabilities do not add up to 1, so running it as Python would not help."""
    last = lightgbm.LGBMClassifier(objective="multiclassova", verbose=-1, **TREES)
    last.set_params(learning_rate=0.3, is_unbalance=True)
    model = make_pipeline(StandardScaler(), last).fit(OWN[["items"]], np.arange(len(OWN)) % 3)
    totals = model.predict_proba(FAMILY[["items"]].astype(float)).sum(axis=1)
    assert np.abs(totals - 1).max() > 0.02
    case = case_of(model, tmp_path / "m.joblib", ["items"], "classes")
    case.rows["y"] = np.arange(len(FAMILY)) % 3
    with pytest.raises(BadInput, match="does not return probabilities") as refused:
        imported(case, tmp_path)
    assert "objective multiclass" in refused.value.hint


def framework_of(case: Case) -> str:
    """The framework that would serve a pickle."""
    _, dataset, options = prepared(case, case.file.parent)
    return pickled.import_pickle_in_process(case.file, dataset, options).framework


def test_any_error_of_a_conversion_leaves_the_model_in_python(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also one that no converter announces."""
    monkeypatch.setattr(converters, "route_missing_values", lambda *_: {}["nodes"])
    model = RandomForestClassifier(**TREES).fit(OWN[["items"]].to_numpy(), LATE)
    assert framework_of(case_of(model, tmp_path / "m.joblib", ["items"])) == "python"


@pytest.mark.parametrize(("boosting", "framework"), [("gbdt", "onnx"), ("rf", "python")])
def test_tiny_values_are_compared_by_their_size(
    boosting: str, framework: str, tmp_path: Path
) -> None:
    """The ONNX copy of LightGBM's forest is 20 times too small, but within 1e-4 of it."""
    last = lightgbm.LGBMRegressor(boosting_type=boosting, colsample_bytree=0.7, verbose=-1, **TREES)
    model = make_pipeline(StandardScaler(), last).fit(OWN[["items"]], OWN["items"] * 1e-6)
    case = case_of(model, tmp_path / "m.joblib", ["items"], "value")
    case.rows["y"] = FAMILY["items"].astype(float) * 1e-6
    assert framework_of(case) == framework


def cleaned(rows: pd.DataFrame, method: str) -> pd.DataFrame:
    """Calls a method of each text."""
    return rows.fillna("").map(lambda text: getattr(text, method)())


@pytest.mark.sampled
@pytest.mark.parametrize("method", ["lower", "upper", "strip"])
def test_a_step_that_cleans_texts_is_not_replaced_by_a_table(method: str, tmp_path: Path) -> None:
    """The table would read "LIMA" or "lima " as an unknown city."""
    clean = FunctionTransformer(cleaned, kw_args={"method": method})
    columns = make_column_transformer((make_pipeline(clean, ONE_HOT), ["city"]))
    model = make_pipeline(columns, LogisticRegression()).fit(OWN[["city"]], LATE)
    assert framework_of(case_of(model, tmp_path / "m.joblib", ["city"])) == "python"
