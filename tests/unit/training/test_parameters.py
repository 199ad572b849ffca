"""A wrong parameter is refused before any data are read."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.training.learnable_flights import flights_model
from tondo.app.errors import DefinitionError
from tondo.app.projects.apply.service.loading.paths import load_path
from tondo.features.errors import BadInput
from tondo.training.definition.parameters import check_parameters


@pytest.mark.parametrize(
    ("parameters", "what", "hint"),
    [
        ({"max_dept": 3}, "does not use the parameter max_dept", "max_depth"),
        ({"max_depth": 3, "eta": "fast"}, "rejects eta='fast'", ""),
        ({"n_estimators": 9}, "n_estimators", "rounds"),
        ({"booster": "gblinear", "max_depth": 3}, "max_depth", "Remove the parameter"),
    ],
)
def test_xgboost_names_the_wrong_parameter(
    parameters: dict[str, Any], what: str, hint: str
) -> None:
    """A misspelt parameter, and a value that cannot be, are named with what to write instead."""
    with pytest.raises(BadInput) as caught:
        check_parameters(flights_model(parameters=parameters))
    assert what in caught.value.what
    assert hint in caught.value.hint


@pytest.mark.parametrize(
    ("answer", "framework"),
    [
        *((answer, "xgboost") for answer in ("probability", "classes", "value", "quantiles")),
        pytest.param("probability", "lightgbm", marks=pytest.mark.thorough),
    ],
)
def test_known_parameters_pass(answer: str, framework: str) -> None:
    """Every kind of answer takes the parameters of its library, under any of their names."""
    known = {"max_depth": 3, "eta": 0.1, "reg_lambda": 2}
    check_parameters(flights_model(answer=answer, framework=framework, metric="", parameters=known))


def test_a_project_can_be_applied_without_the_library(monkeypatch: pytest.MonkeyPatch) -> None:
    """Parameters are then checked where the model is trained."""
    monkeypatch.setattr("tondo.training.definition.parameters.find_spec", lambda name: None)
    check_parameters(flights_model(framework="lightgbm", parameters={"num_leafs": 7}))


def test_a_project_with_a_misspelt_parameter_is_not_applied(shop: Path) -> None:
    """``tondo plan`` names the file and the parameter."""
    file = shop / "models" / "fraud" / "model.py"
    file.write_text(file.read_text().replace("owner=", "parameters={'max_dept': 3}, owner="))
    with pytest.raises(DefinitionError, match=r"model\.py: shop\.fraud: .*max_dept"):
        load_path(shop)


@pytest.mark.parametrize(
    ("framework", "parameters", "what"),
    [
        ("lightgbm", {"num_leafs": 7}, "LightGBM has no parameter num_leafs"),
        pytest.param("lightgbm", {"num_leaves": 1}, "num_leaves", marks=pytest.mark.thorough),
        ("torch", {"hiden": [8]}, "unknown neural network parameter 'hiden'"),
        ("torch", {"hidden": [8, 0]}, "hidden=[8, 0] must be a list of positive integers"),
        ("torch", {"batch_size": 0.5}, "batch_size=0.5 must be a positive integer"),
        ("torch", {"learning_rate": "fast"}, "learning_rate='fast' must be a non-negative number"),
        ("torch", {"items": "leg"}, "items='leg' must be a list of names"),
        ("torch", {"vector": 8}, "the vector parameter requires a two-tower model"),
        (
            "torch",
            {"items": ["leg"], "objective": "reg:squarederror"},
            "a two-tower model cannot predict value",
        ),
    ],
)
def test_other_frameworks_name_the_wrong_parameter(
    framework: str, parameters: dict[str, Any], what: str
) -> None:
    """LightGBM as it does itself, and networks without their library."""
    with pytest.raises(BadInput) as caught:
        check_parameters(flights_model(framework=framework, metric="", parameters=parameters))
    assert what in caught.value.what
