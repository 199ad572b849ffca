"""Runs are selected, sorted and compared by whatever is known about them."""

from __future__ import annotations

from typing import Any

import pytest

from tondo.app.errors import BadInput
from tondo.app.models.runs.service.run_search import compare, filter_runs, sort_runs


def run(name: str, auc: float | None = None, **parameters: Any) -> dict[str, Any]:
    """A run as ``runs`` lists it."""
    metrics = {} if auc is None else {"auc": auc, "logloss": 1 - auc}
    began = f"2026-12-0{name[-1]}T00:00:00Z"
    about = {"run": name, "model": "m", "by": "Robin", "began": began}
    return {**about, "metrics": metrics, "parameters": parameters}


RUNS = [run("r1", 0.7, eta=0.3, depth=9), run("r2", depth=10), run("r3", 0.9, eta=0.1, depth="x")]


@pytest.mark.parametrize(
    ("conditions", "found"),
    [
        (["auc>0.7"], ["r3"]),
        (["auc>=0.7", "eta=0.3"], ["r1"]),
        (["depth>9"], ["r2", "r3"]),
        (["by=robin", "run~2"], ["r2"]),
        (["began >= 2026-12-02Z", "began<2026-12-03Z"], ["r2"]),
        (["eta!=0.3"], ["r3"]),
    ],
)
def test_runs_are_found(conditions: list[str], found: list[str]) -> None:
    """Numbers compare as numbers, times as times, names in any case; without a value, no match."""
    assert [each["run"] for each in filter_runs(RUNS, conditions)] == found


@pytest.mark.parametrize(
    ("name", "order"),
    [("auc", ["r3", "r1", "r2"]), ("logloss", ["r3", "r1", "r2"]), ("began", ["r1", "r2", "r3"])],
)
def test_the_best_runs_come_first(name: str, order: list[str]) -> None:
    """A high AUC is good, a high log loss is not; runs without the metric come last."""
    assert [each["run"] for each in sort_runs(RUNS, name)] == order


@pytest.mark.parametrize(
    ("condition", "said"), [("acu>1", "unknown run field 'acu'"), ("auc", "not a valid condition")]
)
def test_a_mistake_is_not_an_empty_answer(condition: str, said: str) -> None:
    """A misspelt name is an error with a hint."""
    with pytest.raises(BadInput, match=said) as raised:
        filter_runs(RUNS, [condition])
    assert "auc" in raised.value.hint


def test_differences_stand_alone() -> None:
    """What differs has one value for each run, parameters before metrics; the rest is apart."""
    compared = compare([run("r1", 0.7, eta=0.3), run("r2", 0.7, eta=0.3, depth=2)])
    assert compared["different"] == [{"name": "parameters.depth", "values": [None, 2]}]
    assert compared["equal"]["metrics.auc"] == 0.7
