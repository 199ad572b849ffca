"""Arguments of the wrong type are refused where they are written."""

from __future__ import annotations

from dataclasses import fields, replace
from typing import Any

import numpy as np
import pytest

from tondo.features import days
from tondo.features.errors import DefinitionError
from tondo.training import (
    CanvasModel,
    Gates,
    RandomSplit,
    Resources,
    RollingSplit,
    Spine,
    TimeSplit,
    custom_model,
    fit_sklearn,
)

SPINE, SPLIT = Spine("lake.rows", "at", "y"), TimeSplit((0, 1), (1, 2), (2, 3))
MODEL = CanvasModel("p.m", "inputs", SPINE, SPLIT)
ROLLING = RollingSplit(days(9), days(2), days(2))


@pytest.mark.parametrize(
    "valid", [MODEL, SPINE, SPLIT, ROLLING, RandomSplit("id"), Gates(), Resources()]
)
def test_every_argument_is_checked(valid: Any) -> None:
    """Including the items of lists, and numbers in quotes."""
    for field in fields(valid):
        quoted = [] if "str" in str(field.type).split(" | ") else ["0.7"]
        for value in (object(), [object()], float("nan"), *quoted):
            with pytest.raises(DefinitionError):
                replace(valid, **{field.name: value})


def test_the_error_names_the_argument_and_its_type() -> None:
    """For functions too."""
    with pytest.raises(DefinitionError, match=r"min_primary cannot be '0.7'.*\n.*a number or None"):
        Gates(min_primary="0.7")
    for function in (custom_model, fit_sklearn):
        with pytest.raises(DefinitionError, match="dataset cannot be 'rows'"):
            function(dict, "rows")


def test_equivalent_types_are_accepted() -> None:
    """Lists for tuples, NumPy's numbers, whole floats, and None for an empty default."""
    model = replace(MODEL, quantiles=np.array([0.2, 0.8]), segments=["a"], rounds=1e3, owner=None)
    assert (repr(model.rounds), model.owner) == ("1000", "")
    assert Resources(workers=[1, 4], cpus=0.5, memory=4e9).workers == (1, 4)
    assert Gates(min_primary=np.float32(0.5), max_loss=1).max_loss == 1
