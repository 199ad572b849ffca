"""Training tells when float32 merges values, and when an import may know the test rows."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.learnable_flights import (
    MINUTE,
    START,
    flights_frame,
    flights_model,
    flights_plan,
)
from tests.support.training.run import Runner
from tests.support.training.trained import tried_here
from tondo.features import ref
from tondo.training.checks.precision import precision_loss_warning
from tondo.training.dataset import TrainingFrame
from tondo.training.gates.promotion import Promote
from tondo.training.package.columns import compile_table, matrix_columns

pytestmark = pytest.mark.usefixtures("no_plots")


def with_distances(values: np.ndarray) -> pa.Table:
    """Flights with these distances."""
    rows = flights_frame(len(values)).drop_columns("leg__distance")
    return rows.append_column("leg__distance", pa.array(values))


@pytest.mark.parametrize(
    ("start", "step", "is_lost"),
    [(4e9, 1, True), (4e9, 20, True), (-4e9, 1, True), (4e9, 1e5, False), (4e9, 0, False)],
)
def test_lost_differences_are_reported(start: float, step: float, is_lost: bool) -> None:
    """With the offset that the remark names, the model gets all values."""
    rows, plan = with_distances(start + step * np.arange(40.0)), flights_plan()
    (column,) = matrix_columns(plan, {"d": ref("leg:distance")})
    remark = precision_loss_warning("leg:distance", column, plan, [rows])
    assert bool(remark) == is_lost
    if is_lost:
        hint = str(remark).partition("columns (")[2].partition("), and")[0]
        columns = matrix_columns(plan, {"d": eval(hint, {"ref": ref})})
        assert len(np.unique(compile_table(plan, columns)(rows))) == 40


def test_merged_values_are_not_called_the_same(tmp_path: Path) -> None:
    """A run gives the true reason."""
    pq.write_table(with_distances(4e9 + np.arange(1_000.0) % 30), tmp_path / "rows")
    runner = Runner(tmp_path)
    runner.frames = {"late": TrainingFrame(flights_plan(), (tmp_path / "rows",), {})}
    with tried_here():
        remarks = runner.run(flights_model(1_000, rounds=2), "run").remarks
    (remark,) = [each for each in remarks if "leg:distance" in str(each)]
    assert "30 distinct values collapse to 1" in str(remark)


@pytest.mark.sampled
@pytest.mark.parametrize(("minutes", "earlier"), [(None, 0), (799, 0), (849, 50), (2_000, 200)])
def test_an_import_that_may_know_the_test_rows_is_held(
    tmp_path: Path, minutes: int | None, earlier: int
) -> None:
    """Even without a champion, if its importer says so. If nobody knows, it gets a warning."""
    pq.write_table(flights_frame(1_000), tmp_path / "rows")
    runner, model = Runner(tmp_path), flights_model(1_000, rounds=3)
    frame = TrainingFrame(flights_plan(), (tmp_path / "rows",), {})
    runner.frames, about = {"late": frame}, {"imported": "theirs.json"}
    if minutes is not None:
        until = datetime.fromtimestamp((START + minutes * MINUTE) / 1e6, UTC)
        about["learned_until"] = until.isoformat()
    with tried_here():
        own = runner.run(model, "own")
        imported = replace(model, parameters=about, train=lambda context, dataset: own.fitted)
        result = runner.run(imported, "imported")
    assert isinstance(result.decision, Promote) == (not earlier)
    assert (f"{earlier} of 200 are at or before" in result.decision.why) == bool(earlier)
    assert any("--learned-until" in str(each) for each in result.remarks) == (minutes is None)
