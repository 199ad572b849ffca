"""A model is held for lack of features only if it really receives none."""

from __future__ import annotations

from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tondo.features import ref
from tondo.training.dataset import TrainingFrame, make_dataset
from tondo.training.gates.verdict import _missing_features_problem

ROWS = 100


@pytest.mark.parametrize(
    ("is_declared", "has_train_step", "texts", "empty_splits"),
    [
        (True, True, ROWS, ""),
        (True, True, 80, "test"),
        (False, True, ROWS, ""),
        (False, False, ROWS, "train, validate, test"),  # trees do not read free text
    ],
)
def test_free_text_counts_if_the_model_reads_it(
    tmp_path: Path, is_declared: bool, has_train_step: bool, texts: int, empty_splits: str
) -> None:
    table = flights_frame(ROWS)
    for index, field in enumerate(table.schema):
        if field.name.startswith(("carrier_delay__", "leg__")):
            table = table.set_column(index, field, pa.nulls(ROWS, field.type))
    images = pa.array([f"image {row}" if row < texts else None for row in range(ROWS)])
    table = table.drop_columns("leg__dest").append_column("leg__dest", images)
    pq.write_table(table, path := tmp_path / "frame.parquet")
    model = flights_model(
        ROWS,
        columns={"image": ref("leg:dest")} if is_declared else None,
        train=(lambda context, dataset: None) if has_train_step else None,
    )
    dataset = make_dataset(model, TrainingFrame(flights_plan(), (path,), {}))
    assert _missing_features_problem(model, dataset).partition("all rows for ")[2] == empty_splits
