"""Durations give true values in the expressions of a model too."""

from __future__ import annotations

from datetime import timedelta

import numpy as np
import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.features.durations import LATE, NOW, view
from tondo.training import CanvasModel, RollingSplit, Spine
from tondo.training.package.columns import compile_table, matrix_columns
from tondo.training.rows.spine import evaluate_column


def test_columns_use_the_units_of_the_features() -> None:
    """A feature in seconds is converted; hours cannot be compared with a duration."""
    plan = f.resolve(f.Library.from_definitions([view()]), "v:*")
    columns = matrix_columns(plan, {"days": f.ref("v:late") / f.days(1)})
    assert compile_table(plan, columns)(pa.table({"v__late": [172_800.0]})).tolist() == [[2]]
    with pytest.raises(f.DefinitionError, match="in another unit"):
        matrix_columns(plan, {"x": f.ref("v:late") / 3600 < f.days(1)})


def test_labels_and_conditions_of_a_spine() -> None:
    """Late by two days and by four."""
    rows = pa.table({"at": [NOW, NOW], "due": [NOW - timedelta(2), NOW - timedelta(4)]})
    assert evaluate_column(f.days(3) < LATE, rows).to_pylist() == [False, True]


@pytest.mark.parametrize("week", [f.days(7), timedelta(7), np.timedelta64(1, "W")])
def test_a_model_takes_every_type_of_duration(week: object) -> None:
    """In its split and in its own fields."""
    split, spine = RollingSplit(week, week, week), Spine("lake.t", label="y", time="at")
    model = CanvasModel(family="a.b", service="s", spine=spine, split=split, expires_after=week)
    assert split.train == model.expires_after == 7 * 86_400 * 10**6
