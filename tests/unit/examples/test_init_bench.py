"""The benchmark of ``tondo init``: its baselines do not see the future, and its scoring is fair."""

from __future__ import annotations

import io
import pickle
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
import typer

from tondo.examples.bench.init import history
from tondo.examples.bench.init.__main__ import select_problems
from tondo.examples.bench.init.baseline import lightgbm_error, naive_error
from tondo.examples.bench.init.history import DAY, LABEL, TIME
from tondo.examples.bench.init.leaks import find_leaks
from tondo.examples.bench.init.results import Attempt, Result, Score, summarize
from tondo.examples.bench.init.tasks import PART, Column, DifferentRowsError, Examples, NextEvents
from tondo.examples.bench.init.wheels import FrameUnpickler

START = pd.Timestamp("2024-01-01")


def daily_rows(days: int = 60) -> Any:
    """Two shuffled series, whose label is the day's number, plus 1,000 for the second."""
    rows = [
        {"shop": shop, TIME: START + day * DAY, LABEL: float(day + offset)}
        for shop, offset in (("a", 0), ("b", 1000))
        for day in range(days)
    ]
    return pd.DataFrame(rows).sample(frac=1, random_state=0)


@pytest.mark.parametrize(
    ("build", "first_unknown_day"),
    [
        (lambda rows: history.lags(rows, ["shop"], 3 * DAY, [7 * DAY]), 38),
        (lambda rows: history.label_history(rows, ["shop"]), 40),
        (lambda rows: history.activity(rows, rows, "shop", 7), 40),
    ],
)
def test_features_change_with_the_newest_known_day_and_no_later_one(
    build: Any, first_unknown_day: int
) -> None:
    rows = daily_rows()
    is_day_40 = rows[TIME] == START + 40 * DAY

    def features_if_changed_from(day: int) -> Any:
        labels = rows[LABEL].mask(rows[TIME] >= START + day * DAY, -5.0)
        return build(rows.assign(**{LABEL: labels}))[is_day_40]

    assert features_if_changed_from(first_unknown_day).equals(build(rows)[is_day_40])
    assert not features_if_changed_from(first_unknown_day - 1).equals(build(rows)[is_day_40])


def test_a_forecast_for_one_day_ahead_knows_yesterday() -> None:
    rows = daily_rows()
    lags = history.lags(rows, ["shop"], DAY, [7 * DAY])
    assert set((rows[LABEL] - lags["last"]).dropna()) == {1}
    assert set((rows[LABEL] - lags["seasonal"]).dropna()) == {7}


def test_a_label_window_includes_its_start_and_excludes_its_end() -> None:
    task = NextEvents(label="count", key="user", time="at", days=7)
    table = pd.DataFrame({"user": 1, "at": [START + day * DAY for day in (-1, 0, 6, 7)]})
    rows = pd.DataFrame({"user": ["1", "2"], TIME: START})
    assert task.compute_labels(rows, task.read_events({"events": table})).tolist() == [2, 0]


def test_rows_are_matched_despite_other_names_types_order_and_positive_class() -> None:
    table = pd.DataFrame({"Shop ID": [7, 7, 8, 9], "Paid": ["no", "no", "yes", "no"]})
    spine = pd.DataFrame({"shop_id": ["9", "007", "8"], LABEL: [1.0, 1.0, 0.0], PART: "test"})
    rows = Column(label="Paid", positive="yes").examples({"bills": table}, spine, ()).rows
    assert (rows["Shop ID"].tolist(), rows[LABEL].tolist()) == ([9, 7, 8], [0, 0, 1])


def test_a_project_with_other_labels_is_not_scored() -> None:
    table = pd.DataFrame({"size": [1, 2], "price": [10, 20]})
    spine = pd.DataFrame({"size": [1, 2], LABEL: [20.0, 10.0], PART: "test"})
    with pytest.raises(DifferentRowsError):
        Column(label="price").examples({"sales": table}, spine, ())


@pytest.mark.parametrize(
    ("source", "column", "values", "leaks"),
    [
        (None, "arr_time", [0, 0, 0], ["arr_time"]),
        ({"event_time": "__held_since"}, "arr_time_sum", [0, 0, 0], ["arr_time"]),
        (None, "sched_arr_time", [0, 0, 0], []),
        ({"event_time": "at"}, "arr_time", [0, 1, 2], []),
        ({"event_time": "at"}, "arr_time", [1, 2, 3], ["arr_time"]),
        ({"event_time": "at"}, "planes_retired_at", [0, 0, 0], ["retiredAt"]),
    ],
)
def test_a_leak_counts_unless_only_its_earlier_values_are_read(
    source: Any, column: str, values: list[int], leaks: list[str]
) -> None:
    view = {"source": source, "features": [["x", {"is": "col", "name": column}]]}
    declared = ["arr_time", "retiredAt"]
    rows, inputs = pd.DataFrame({"arr_time": [1, 2, 3]}), pd.DataFrame({"x": values})
    columns = [*declared, "sched_arr_time"]
    assert find_leaks(declared, columns, {"views": [view]}, rows, inputs) == leaks


def test_baselines_learn_a_trend_and_are_cached_by_split(tmp_path: Path) -> None:
    rows = daily_rows(200).query("shop == 'a'")
    features = history.lags(rows, ["shop"], DAY, [7 * DAY])[["last"]].fillna(-1)
    for test_from in (150, 150, 160):
        parts = np.select(
            [rows[LABEL] < 100, rows[LABEL] < test_from], ["train", "validate"], "test"
        )
        examples = Examples(rows.assign(**{PART: parts}), features)
        assert naive_error(examples, "last", is_binary=False) == 1
        assert lightgbm_error(examples, "last", is_binary=False, cache=tmp_path) < 0.01
    assert len(list(tmp_path.glob("baselines/*"))) == 2


def test_the_summary_skips_refusals_and_counts_only_clear_promotable_losses() -> None:
    refusal = Attempt(options="", created=False, cpu_s=1, lines=2, words=9, failure="refused")
    score = Score(metric="rmse", error=2, lightgbm=1, naive=1, promotable=True, test_rows=9)
    loss = Attempt(options="", created=True, cpu_s=3, lines=20, words=200, score=score)
    results = [
        Result("loss", [refusal, loss]),
        Result("held", [replace(loss, score=replace(score, error=1.5, promotable=False))]),
        Result("tie", [replace(loss, score=replace(score, error=1.04, retraining_held="why"))]),
        Result("refused", [refusal, refusal]),
    ]
    assert list(summarize(results, {"loss": 6, "refused": 50}).values()) == [
        "3 of 4 (2 at the first try)",
        "1.50; 2.00",
        "1",
        "1",
        "20; 20",
        "200; 200",
        "9.0",
        "0.50 (problems: 1)",
    ]


def test_a_third_of_the_problems_runs_only_on_request() -> None:
    development, set_aside = (select_problems([], flag) for flag in (False, True))
    assert (len(development), len(set_aside)) == (21, 10)
    assert sorted(Counter(problem.kind for problem in set_aside).values()) == [2, 2, 2, 4]
    with pytest.raises(typer.BadParameter):
        select_problems([set_aside[0].name], set_aside=False)


def test_a_pickle_of_anything_but_a_frame_is_rejected() -> None:
    with pytest.raises(pickle.UnpicklingError, match="not part of a data frame"):
        FrameUnpickler(io.BytesIO(pickle.dumps(Counter()))).load()
