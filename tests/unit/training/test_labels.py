"""Labels that a model can learn are converted; others are refused with column and values."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tondo.app.models.runs.commands.training import format_training_result
from tondo.features import col
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.testing import ManualClock
from tondo.training import steps
from tondo.training.canvas import Gates, Spine
from tondo.training.dataset import TrainingFrame, make_dataset
from tondo.training.gates.promotion import Hold, decide
from tondo.training.progress import ignore_progress
from tondo.training.rows.spine import LABEL, build_spine
from tondo.training.steps import RunContext
from tondo.training.trainers.xgboost import LocalTrainer

PLAN = flights_plan("late_request_only")


def labels_of(values: list[object], spine: Spine | None = None) -> list[float]:
    """The labels of a table whose column ``answer`` has these values."""
    rows = len(values)
    table = pa.table(
        {
            "departed_at": pa.array(range(rows), pa.timestamp("us", tz="UTC")),
            "distance": [1.0] * rows,
            "hour": [1] * rows,
            "dest": ["BOS"] * rows,
            "answer": values,
        }
    )
    model = flights_model(spine=spine or Spine("lake.asked", "departed_at", label="answer"))
    made: list[float] = build_spine(model, table, [PLAN])[LABEL].to_pylist()
    return made


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        (["yes", "no", None, "No"], [1.0, 0.0, 0.0]),
        (["TRUE", "False", "true"], [1.0, 0.0, 1.0]),
        (["t", "f", "F"], [1.0, 0.0, 0.0]),
        (["n", "y"], [0.0, 1.0]),
        (["no", "no"], [0.0, 0.0]),
        (["1", "0", "2.5"], [1.0, 0.0, 2.5]),
        ([True, None, False], [1.0, 0.0]),
    ],
)
def test_words_for_true_and_false_are_labels(values: list[object], expected: list[float]) -> None:
    """Each word means the same whatever else the column has, so live quality agrees."""
    assert labels_of(values) == expected


def test_any_other_text_is_refused_with_what_to_write() -> None:
    """The message names the label's column, table and values; its hint is a label that works."""
    values: list[object] = ["cat", "dog", None, "owl", "cat"]
    with pytest.raises(BadInput) as caught:
        labels_of(values)
    assert "'answer' of lake.asked, which has the values 'cat', 'dog', 'owl'" in caught.value.what
    assert "label=col('answer') == 'cat'" in caught.value.hint
    assert labels_of(values, Spine("lake.asked", "departed_at", col("answer") == "cat")) == [
        *(1.0, 0.0, 0.0, 1.0)
    ]


def test_rows_that_are_not_wanted_need_no_valid_label() -> None:
    """What ``where`` leaves out is not looked at."""
    spine = Spine("lake.asked", "departed_at", "answer", where=col("answer") != "unknown")
    assert labels_of(["yes", "unknown", None, "no"], spine) == [1.0, 0.0]


@pytest.mark.parametrize("framework", ["xgboost", "torch"])
def test_three_classes_are_refused_where_two_are_learnt(tmp_path: Path, framework: str) -> None:
    """Numbers other than 0 and 1 do not train a binary objective, and the values are named."""
    frame = flights_frame()
    codes = pa.array(np.arange(frame.num_rows) % 3, pa.float64())
    frame = frame.set_column(frame.column_names.index(LABEL), LABEL, codes)
    pq.write_table(frame, tmp_path / "frame.parquet")
    model = replace(flights_model(), framework=framework)
    joined = TrainingFrame(flights_plan(), (tmp_path / "frame.parquet",), {})
    context = RunContext(
        model, joined, "r", tmp_path, LocalTrainer(), ManualClock(0), ignore_progress
    )
    with pytest.raises(BadInput, match=r"'late' of lake.flights, which has the values 0, 1, 2\n"):
        steps.train(context, make_dataset(model, joined))


def test_a_test_period_of_one_class_is_said() -> None:
    """Such a version has no AUC: it is held for this reason, and the command can show it."""
    held = decide({"auc": None}, None, Gates(), "auc")
    assert isinstance(held, Hold)
    done = {"family": "shop.fraud", "version": 2, "metric": "auc", "value": None, "why": held.why}
    empty = {"promotable": False, "promoted": False, "leftOut": [], "noPlot": "", "report": "r"}
    empty |= {"cached": [], "findings": [], "page": ""}
    lines = format_training_result({**done, **empty, "baselines": {"other": None}}).splitlines()
    assert lines[0] == "shop.fraud:2  auc -"
    assert lines[1].endswith("the test period contains only one class")


def test_an_objective_and_an_answer_that_differ_are_refused_when_defined() -> None:
    """The message names both; an objective alone says what is learnt."""
    parameters = {"objective": "multi:softprob"}
    assert flights_model(parameters=parameters, metric="").answer_kind == "classes"
    with pytest.raises(DefinitionError, match="multi:softprob predicts classes, not probability"):
        flights_model(parameters=parameters, answer="probability")
