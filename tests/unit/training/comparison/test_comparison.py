"""Replay's comparison on changes with a known effect."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from tests.support.training.comparisons import build_batch, compare
from tondo.training.comparison.accumulator import Comparison
from tondo.training.comparison.batch import ComparisonSettings
from tondo.training.comparison.grid import grid_bins, grid_edges
from tondo.training.errors import Incomparable
from tondo.training.package.answer import Answer
from tondo.training.package.contributions import Contributions

RANDOM = np.random.default_rng(0)
ROWS = 4_000
CITY, AMOUNT = RANDOM.choice(list("abcde"), ROWS), RANDOM.gamma(2, 50, ROWS)
HOUR, SCORE, NOISE = RANDOM.integers(0, 24, ROWS), RANDOM.random(ROWS), RANDOM.random(ROWS)
FIELDS = {"city": CITY, "amount": AMOUNT, "hour": HOUR}


def test_no_change_reports_none() -> None:
    features = {"v:x": np.where(HOUR, AMOUNT, np.nan)}
    result = compare(build_batch(SCORE, SCORE, features=[features], outcomes=NOISE < SCORE))
    assert (result["changed"], result["sizes"]) == (0, None)
    assert not any([result["features"], result["hotspots"], result["largest"], result["notes"]])
    assert {row["result"] for row in result["outcomes"]["metrics"]} == {"same"}


@pytest.mark.parametrize(
    ("name", "mask"),
    [
        ("city = c", CITY == "c"),
        ("city = a or d", np.isin(CITY, ["a", "d"])),
        ("amount ≥ 250", AMOUNT >= 250),
        ("35 ≤ amount < 120", (AMOUNT >= 35) & (AMOUNT < 120)),
        ("hour < 6", HOUR < 6),
        ("hour = 13", HOUR == 13),
    ],
)
def test_the_changed_segment_is_found(name: str, mask: Any) -> None:
    (segment,) = compare(build_batch(SCORE, SCORE / (1 + mask), fields=FIELDS))["hotspots"]
    assert (segment["name"], segment["rows"], segment["changed"]) == (name, mask.sum(), mask.sum())


def test_scattered_changes_have_no_hotspot() -> None:
    assert not compare(build_batch(SCORE, SCORE / (1 + (NOISE < 0.2)), fields=FIELDS))["hotspots"]


def test_decisions_are_located_if_all_predictions_change() -> None:
    batch = build_batch(SCORE, SCORE * np.where(CITY == "b", 0.5, 0.999), fields=FIELDS)
    assert [row["name"] for row in compare(batch)["hotspots"]] == ["city = b"]


def test_integer_fields_are_listed_and_integer_features_are_binned() -> None:
    codes = np.arange(ROWS) % 40
    batch = build_batch(
        SCORE, SCORE / (1 + (codes == 7)), fields={"store": codes}, features=[{"v:n": codes}]
    )
    names = [row["name"] for row in compare(batch, segments=["store", "n"])["segments"]]
    assert (names[0], names[40], len(names)) == ("store = 7", "v:n < 8", 45)


def test_grid_bins_equal_a_binary_search() -> None:
    edges = grid_edges()
    values = np.concatenate([edges, np.nextafter(edges, -np.inf), [np.inf, -0.0, 1e300]])
    assert (grid_bins(values) == np.searchsorted(edges, values, side="right") - 1).all()


def test_classes_are_matched_by_name() -> None:
    answers = Answer("classes", ("a", "b")), Answer("classes", ("c", "b", "a"))
    batch = build_batch([[0.7, 0.3]] * 2, [[0, 0.3, 0.7], [0.8, 0.1, 0.1]], answers=answers)
    result: Any = compare(batch)
    assert result["changed"] == 1
    assert result["decisions"]["transitions"] == [{"before": "a", "after": "c", "count": 1}]
    assert [(row["output"], row["before"]) for row in result["largest"]] == [("c", 0.0)]
    assert result["notes"][0].startswith("Only the candidate predicts c.")


def test_a_dropped_target_changes_every_prediction() -> None:
    answers = Answer("values", ("x", "y", "z")), Answer("values", ("y", "x"))
    result = compare(build_batch([[1, 2, 3]], [[2, 1]], answers=answers, outcomes=[[2.0, 1.0]]))
    assert (result["changed"], result["sizes"]) == (1, None)
    assert result["outcomes"]["metrics"][0]["before"] == 0


def test_rankings_with_a_reused_request_id_stay_apart() -> None:
    after = [3, 4, 2, 1, 4, 3, 1, 2, 4, 2, 3, 1, 8, 7, 6, 5]
    batch = build_batch([4, 3, 2, 1] * 4, after, answers=[Answer("ranking")], request_rows=4)
    batch = replace(batch, log=batch.log.set_column(0, "request_id", [["same"] * 16]))
    result: Any = compare(batch, [1, 2, 4, 9])
    assert {row["after"]: row["count"] for row in result["decisions"]["transitions"]} == {
        "different first item": 1,
        "same first item, different top 3": 1,
        "same first item, top 3 reordered": 1,
    }


def test_features_are_compared_by_value() -> None:
    before = {"v:a": [1, None, 3], "v:b": [1, 2, 3], "v:c": [1, 2, None], "v:old": [0] * 3}
    after = {"v:a": [None, 2, 3], "v:b": [1.0, 2, 3], "v:c": ["1", "2", None], "v:new": [0] * 3}
    result = compare(build_batch([0] * 3, [0] * 3, features=[before, after]), [1])
    assert [tuple(row.values()) for row in result["features"]] == [
        ("v:new", "added", 3, 0, 0),
        ("v:old", "removed", 3, 0, 0),
        ("v:a", "changed", 2, 1, 1),
        ("v:c", "changed", 2, 0, 0),
    ]


def test_served_versions_may_differ_in_their_features() -> None:
    comparison = Comparison(ComparisonSettings(segments=["x"], model_segments=("region",)))
    for features in ({}, {"v:x": [1]}, {"v:x": [1.5]}):
        comparison.add(build_batch([0], [1], features=[features, {}]))
    result = comparison.result()
    assert [row["name"] for row in result["segments"]] == ["v:x = 1", "v:x = 1.5"]
    assert "region is omitted" in result["notes"][0]
    assert "v:x are incomplete" in result["notes"][1]


def test_largest_changes_are_explained_in_one_call() -> None:
    calls = []

    def explain(rows: pa.Table) -> tuple[list[str], Contributions]:
        calls.append(len(rows))
        values = np.column_stack(rows.columns)[:, None, :]
        return rows.column_names, Contributions(values, np.zeros((len(rows), 1)))

    features = [{"v:a": AMOUNT, "v:b": values} for values in (SCORE, NOISE)]
    batch = build_batch(
        AMOUNT + SCORE, AMOUNT + NOISE, answers=[Answer("value")], features=features
    )
    before, after = (replace(side, explain=explain) for side in (batch.before, batch.after))
    row = compare(replace(batch, before=before, after=after), [900, 2_000])["largest"][0]
    index = np.abs(NOISE - SCORE).argmax()
    assert list(row["features"][0].values()) == [
        "v:b",
        "changed",
        *[SCORE[index], NOISE[index]] * 2,
    ]
    assert calls == [20]


def test_memorized_rows_do_not_make_a_candidate_better() -> None:
    label, trained_on = NOISE < SCORE, np.arange(ROWS) < 3_000
    batch = build_batch(SCORE, np.where(trained_on, label, 0.5), outcomes=label)
    assert compare(batch)["outcomes"]["result"] == "better"
    assert compare(replace(batch, trained_on=trained_on))["outcomes"]["result"] == "worse"


def test_breaking_one_of_a_few_cities_is_worse() -> None:
    after, fields = np.where(CITY == "a", 0.5, SCORE), {"city": CITY, "user": np.arange(ROWS) % 80}
    batch = build_batch(SCORE, after, fields=fields, outcomes=NOISE < SCORE)
    result: Any = compare(batch, entity_columns=["city", "user"], segments=["user"])
    assert (result["outcomes"]["result"], result["outcomes"]["entities"]) == ("worse", ["user"])
    # The requests of one user are no sample to base an interval on.
    assert {segment["loss"]["low"] for segment in result["segments"]} == {None}


def test_shifted_probabilities_are_worse_despite_the_same_auc() -> None:
    outcomes = compare(build_batch(SCORE, SCORE / 4, outcomes=NOISE < SCORE))["outcomes"]
    results = [(row["metric"], row["result"]) for row in outcomes["metrics"]]
    assert (outcomes["result"], results[:2]) == ("worse", [("logloss", "worse"), ("auc", "same")])


@pytest.mark.parametrize(
    ("kinds", "settings", "message"),
    [
        (["probability", "value"], {}, "cannot compare"),
        (["probability"], {"threshold": 30}, "at most 1"),
        (["value"], {"threshold": np.nan}, "invalid threshold"),
        (["ranking"], {"threshold": 0.5}, "--threshold applies only"),
        (["value"], {"top": 3}, "--top applies only"),
        (["value"], {"tolerance": np.nan}, "invalid tolerance"),
        (["value"], {"segments": ["town"]}, "not a key"),
        (["value"], {"segments": ["x"]}, "ambiguous"),
        (["value"], {"segments": ["items"]}, "a list or a map"),
    ],
)
def test_unsuitable_settings_are_rejected(kinds: list[str], settings: Any, message: str) -> None:
    features = {"a:x": [1], "b:x": [1], "a:items": [[1]]}
    batch = build_batch([0], [1], answers=list(map(Answer, kinds)), features=[features])
    with pytest.raises(Incomparable, match=message):
        compare(batch, **settings)
