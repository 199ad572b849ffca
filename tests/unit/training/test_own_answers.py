"""The index and the column names of a class's answers win over their position."""

from __future__ import annotations

import runpy
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tests.support.training.pipelines import packaged
from tondo.features.errors import BadInput
from tondo.training import custom_model
from tondo.training.dataset import TrainingFrame, make_dataset
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.own_code.independence import check_independence
from tondo.training.package.own_code.main import NUMBER, ModelInvoker
from tondo.training.package.samples import recorded_scores

Predict = Callable[[Any], Any]
X = np.random.default_rng(0).random(40)
SIZES = Answer("classes", ("large", "medium", "small"))


def predictor(predict: Predict, answer: Answer = PROBABILITY) -> ModelInvoker:
    """What asks a class with this method in its process."""
    about = {"columns": {"x": NUMBER}, "answer": answer.data()}
    return ModelInvoker(SimpleNamespace(predict=predict), about)


def overwritten(rows: Any) -> Any:
    """Changes the frame that it is given."""
    rows.loc[:, "x"] = -rows.x
    return -rows.x.sort_values()


def restored(rows: Any) -> Any:
    """Restores the order itself, and keeps an index that means nothing."""
    return rows.sort_values("x").reset_index().sort_values("index").x


BY_ROW: dict[str, Predict] = {
    "sorted": lambda rows: rows.x.sort_values(),
    "overwritten": overwritten,
    "grouped": lambda rows: pd.concat([part.x for _, part in rows.groupby(rows.x > 0.5)]),
    "one column": lambda rows: rows.sort_values("x"),
    "nullable": lambda rows: rows.x.astype("Float64").iloc[::-1],
    "dict by index": lambda rows: rows.x.sort_values().to_dict(),
    "dict of a series": lambda rows: {"p": rows.x.sort_values()},
    "both outcomes": lambda rows: pd.DataFrame({True: rows.x, False: 1 - rows.x}).iloc[::-1],
    "restored": restored,
    "one index for all": lambda rows: pd.concat([pd.Series([x]) for x in rows.x]),
    "another index": lambda rows: rows.x.set_axis(rows.x.astype(str)),
    "Polars": lambda rows: pl.from_pandas(rows)["x"],
    "list": lambda rows: rows.x.tolist(),
}


@pytest.mark.parametrize("name", BY_ROW)
def test_each_row_gets_its_own_answer(name: str) -> None:
    """In batches of any size, one after the other."""
    ask = predictor(BY_ROW[name]).predict
    for rows in (1, 40, 2, 7):
        assert ask(X[:rows, None], {}).tolist() == X[:rows].tolist()


def parts(rows: Any, *names: Any) -> dict[Any, Any]:
    """Columns that are 3, 1 and 2 times the input."""
    return {name: rows.x.to_numpy() * n for name, n in zip(names, (3, 1, 2), strict=True)}


CONTAINERS: dict[str, Callable[[dict[Any, Any]], Any]] = {
    "dict": dict,
    "pandas": lambda columns: pd.DataFrame(columns).iloc[::-1],
    "Polars": pl.DataFrame,
    "Arrow": pa.table,
    "records": lambda columns: pd.DataFrame(columns).to_dict("records"),
}


@pytest.mark.parametrize("container", CONTAINERS)
@pytest.mark.parametrize(
    ("answer", "names"),
    [
        (SIZES, ("small", "large", "medium")),
        (SIZES, ("P(Small)", "P(Large)", "P(Medium)")),
        (Answer("classes", ("1", "2", "10")), ("10.0", "1.0", "2.0")),
        (Answer("classes", ("1", "2", "10")), ("p_10", "p_1", "p_2")),
        (Answer("values", ("w", "h", "d")), ("predicted_d", "predicted_w", "predicted_h")),
        (Answer("quantiles", ("0.1", "0.5", "0.9")), ("0.90", "0.10", "0.50")),
    ],
)
def test_columns_are_matched_by_name(container: str, answer: Answer, names: Any) -> None:
    """Whatever their order and spelling."""
    ask = predictor(lambda rows: CONTAINERS[container](parts(rows, *names)), answer).predict
    np.testing.assert_array_equal(ask(X[:, None], {}), np.outer(X, [1, 2, 3]))


def test_registered_versions_keep_reading_other_names_by_position() -> None:
    """Unless a name contradicts its position."""

    def ask(*names: Any) -> Any:
        model = predictor(lambda rows: pd.DataFrame(parts(rows, *names)), SIZES)
        return model.predict(np.ones((1, 1)), {}).tolist()

    assert ask(0, 1, 2) == ask("S", "L", "M") == [[3, 1, 2]]
    with pytest.raises(ValueError, match="rename the columns"):
        ask("small", "L", "M")


def test_a_masked_answer_is_missing() -> None:
    """The number under the mask is not served."""
    ask = predictor(lambda rows: np.ma.masked_greater(rows.x.to_numpy(), 0.5)).predict
    np.testing.assert_array_equal(ask(X[:, None], {}), np.where(X > 0.5, np.nan, X))


def check(predict: Predict) -> None:
    """Checks a class as training does, on rows that happen to be sorted."""
    ask = predictor(predict).predict
    runtime: Any = SimpleNamespace(predict=lambda matrix: ask(matrix.astype(np.float64), {}))
    rows = np.sort(X).astype(object)[:, None]
    check_independence(runtime, rows, runtime.predict(rows))


DEPENDENT: dict[str, tuple[Predict, str]] = {
    "sorted array": (lambda rows: np.sort(rows.x), "are shuffled"),
    "reset index": (lambda rows: rows.x.sort_values(ignore_index=True), "are shuffled"),
    "sorted Polars": (lambda rows: pl.from_pandas(rows).sort("x"), "are shuffled"),
    "previous row": (lambda rows: rows.x.shift().fillna(0), "are shuffled"),
    "scaled": (lambda rows: rows.x / rows.x.max(), "alone"),
    "ranked": (lambda rows: rows.x.rank(pct=True), "alone"),
    "codes": (lambda rows: (rows.x > 0.5).astype("category").cat.codes, "alone"),
    "counted": (lambda rows: 1 / rows.groupby("x").x.transform("size"), "repeated"),
    "filled": (lambda rows: rows.x.fillna(rows.x.mean()).fillna(0), "missing value"),
    "random": (lambda rows: np.random.default_rng().random(len(rows)), "again with the same rows"),
}


@pytest.mark.parametrize("name", DEPENDENT)
def test_an_answer_that_depends_on_other_rows_is_refused(name: str) -> None:
    """The message says what changed it."""
    predict, reason = DEPENDENT[name]
    with pytest.raises(BadInput, match=reason):
        check(predict)


def test_independent_answers_are_accepted() -> None:
    """Also if they are rounded differently in batches of another size."""
    check(lambda rows: rows.x.fillna(0.5).sort_values())
    check(lambda rows: rows.x + 1e-7 * len(rows))


CLASSES = """
import pandas as pd


class Sorted:
    def predict(self, rows):
        far = (rows.leg__distance / 3_000).sort_values()
        return pd.DataFrame({"p_true": far, "p_false": 1 - far})


class Unnamed(Sorted):
    def predict(self, rows):
        return super().predict(rows).set_axis(["a", "b"], axis=1)


class Dropping(Sorted):
    def predict(self, rows):
        return super().predict(rows.dropna())
"""


@pytest.mark.thorough
def test_training_asks_a_class_in_its_own_process(tmp_path: Path) -> None:
    """The process knows the names of the classes, and results that do not fit are refused."""
    (tmp_path / "project.yaml").touch()
    (tmp_path / "rules.py").write_text(CLASSES)
    classes = runpy.run_path(str(tmp_path / "rules.py"))
    frame = TrainingFrame(flights_plan(), (write_flights(tmp_path / "rows.parquet"),), {})
    dataset = make_dataset(flights_model(), frame)
    dataset = replace(dataset, answer=Answer("classes", ("false", "true")))

    def package(name: str) -> Any:
        return packaged(tmp_path / name, dataset, custom_model(classes[name], dataset))

    samples = package("Sorted").samples()
    expected = samples["leg__distance"].to_numpy() / 3_000
    np.testing.assert_allclose(recorded_scores(samples)[:, 1], expected)
    for name, reason in (("Unnamed", "the columns a, b"), ("Dropping", "one prediction per row")):
        with pytest.raises(BadInput, match=reason):
            package(name)
