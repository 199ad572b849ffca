"""The page shows what the evaluation found, to people who never saw Tondo."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from tests.support.findings.texts import finding_texts
from tests.support.training.evaluation_page import numbers_of
from tests.support.training.learnable_flights import flights_frame
from tests.support.training.learnt import learnt
from tondo.features.errors import DamagedData
from tondo.training.evaluation_page import Costs
from tondo.training.evaluation_page.answers import output_sections
from tondo.training.evaluation_page.numbers import bootstrap_margins
from tondo.training.evaluation_page.rendering import render
from tondo.training.evaluation_page.thresholds import threshold_points, threshold_table
from tondo.training.gallery import ModelVersion
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.rows.spine import LABEL
from tondo.training.scoring.metrics import Outcomes

ROWS = 1_500
EVIL = "<script>alert('x')</script><img src=//example.org>"


def relabelled(label: Any, rows: int = ROWS) -> pa.Table:
    """The flights with another label."""
    frame = flights_frame(rows)
    return frame.set_column(frame.column_names.index(LABEL), LABEL, pa.array(label))


def page_of(numbers: dict[str, Any], **about: Any) -> str:
    """The page of a version."""
    return render(numbers, ModelVersion("flights.late", "d" * 64, "late", version=3, **about))


def test_the_page_has_the_numbers_of_the_evaluation(tmp_path: Path) -> None:
    """Every metric of every split and segment, and no text of a user's is markup."""
    frame = flights_frame(ROWS)
    origin = np.where(np.arange(ROWS) % 2, EVIL, "JFK")
    frame = frame.set_column(frame.column_names.index("origin"), "origin", pa.array(origin))
    numbers = numbers_of(learnt(tmp_path, frame, segments=("origin",)))
    page = page_of(numbers, description=EVIL, owner=EVIL)
    shown = [value for *_, value in numbers["metrics"] if value is not None]
    assert len(shown) > 12
    numbers["metrics"].append(["profit", "test", "", 12.5])
    assert "12.50" in page_of(numbers)
    assert [value for value in shown if f"{value:.4f}" not in page and value > 0.001] == []
    assert page.count("&lt;script&gt;") == 3
    assert "<script" not in page
    assert "<img" not in page
    assert "carrier_delay:mean_3h" in page
    with pytest.raises(DamagedData, match="flights"):
        page_of({**numbers, "format": 99})


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        ("classes", ["Confusion between classes", "recall"]),
        ("value", ["Predicted and actual values", "Errors"]),
        ("quantiles", ["Coverage", "between the quantiles 0.1 and 0.9"]),
    ],
)
def test_every_kind_of_answer_has_its_own_part(
    tmp_path: Path, answer: str, words: list[str]
) -> None:
    """Confusion, residuals and coverage are where they mean something."""
    label = flights_frame(ROWS)["leg__distance"].to_numpy() / 500
    named = np.array(["near", "far"])[(label > 2).astype(int)] if answer == "classes" else label
    page = page_of(numbers_of(learnt(tmp_path, relabelled(named), answer=answer)))
    assert [word for word in words if word not in page] == []
    assert "Decision thresholds" not in page


def test_suspicious_features_and_periods_are_named(tmp_path: Path) -> None:
    """A leak, a feature that is missing in a period, one that never changes, and a new class."""
    place, frame = np.arange(ROWS), flights_frame(ROWS)
    label = np.array(["a", "b"])[(frame["leg__distance"].to_numpy() > 1_000).astype(int)]
    label[place == ROWS - 5] = "new"
    frame = relabelled(label)
    for name, values in {
        "carrier_delay__mean_3h": pa.array(np.ones(ROWS), mask=place >= ROWS * 8 // 10),
        "carrier_delay__flights_3h": pa.array(np.full(ROWS, 7)),
    }.items():
        frame = frame.set_column(frame.column_names.index(name), name, values)
    found = finding_texts(numbers_of(learnt(tmp_path, frame, answer="classes")))
    assert [remark.partition(" alone")[0] for remark in found if "alone" in remark] == [
        "leg:distance"
    ]
    assert "carrier_delay:mean_3h is missing in all rows for test." in found
    assert (
        "carrier_delay:flights_3h has the same value in all rows for train, validate and test."
        in (found)
    )
    assert any(remark.startswith("1 test rows have a class") for remark in found)


def test_the_marked_threshold_is_the_cheapest() -> None:
    """No other threshold costs less, found by trying all of them."""
    random = np.random.default_rng(3)
    score = np.round(random.random(200), 2)
    label = (random.random(200) < score).astype(float)
    for costs in (Costs(1, 1), Costs(1, 20), Costs(5, 1), Costs(1, 0)):
        (best,) = (
            row for row in threshold_table(threshold_points(label, score), costs) if row["is_best"]
        )
        tried = [
            (label[score < t] == 1).sum() * costs.miss
            + (label[score >= t] == 0).sum() * costs.false_alarm
            for t in (*np.unique(score), 2)
        ]
        assert best["cost"] * 200 == pytest.approx(min(tried))


def test_margins_are_those_of_the_formula() -> None:
    """For a mean they are 1.96 standard errors, also if only a part of the rows is drawn."""
    random = np.random.default_rng(0)
    score = random.random(40_000)
    rows = Outcomes((random.random(40_000) < score).astype(float), score)
    expected = 1.96 * np.std((rows.label - score) ** 2) / np.sqrt(len(score))
    assert bootstrap_margins(rows, PROBABILITY)["brier"] == pytest.approx(expected, rel=0.25)
    some = rows.take(np.arange(0, 40_000, 20))
    assert bootstrap_margins(some, PROBABILITY, of=40_000)["brier"] == pytest.approx(
        expected, rel=0.25
    )
    ranked = Outcomes(rows.label, score, np.arange(40_000) // 8)
    assert 0 < (bootstrap_margins(ranked, Answer("ranking"))["ndcg"] or 0) < 0.02


def test_quantiles_are_counted_by_their_names() -> None:
    """One row of two is between them, and in the other they are the wrong way round."""
    rows = Outcomes(np.array([5.0, 5.0]), np.array([[9.0, 1.0], [2.0, 7.0]]))
    found = output_sections(rows, Answer("quantiles", ("0.9", "0.1")))
    assert found["coverage"] == [[0.1, 0.5], [0.9, 0.5]]
    assert found["between"] == {
        "names": ["0.1", "0.9"], "share": 0.5, "width": 1.5, "crossed": 0.5,
    }  # fmt: skip
