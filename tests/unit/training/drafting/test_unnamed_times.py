"""``init`` reads what a load does: a time column without a name, and unsigned ids."""

from __future__ import annotations

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.drafting.structure import Draft
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.durations import DAY
from tondo.features.reading.format import Format


@pytest.mark.parametrize(("kind", "ahead"), [("csv", 0), ("csv", DAY), ("parquet", DAY)])
def test_an_index_of_dates_is_the_event_time(tmp_path, kind, ahead):
    values = np.random.default_rng(0).normal(size=(200, 2))
    rows = pd.DataFrame(values, pd.date_range("2024", periods=200), ["heat", "y"])
    getattr(rows, f"to_{kind}")(path := tmp_path / f"daily.{kind}")
    create_from_tables(tmp_path / "p", "p", [path], "y", format=Format(), ahead=ahead)
    project = Draft(tmp_path / "p")
    assert project.split.startswith("RollingSplit")
    assert 'event_time="unnamed_1"' in project.definitions
    assert 'times="UTC"' in project.definitions
    assert "In daily, times without an offset are read as UTC" in project.said
    assert "Not read" not in project.said
    project.load()


def test_hashed_ids_beyond_int64_link_tables(tmp_path):
    random = np.random.default_rng(0)
    ids = random.integers(2**63, 2**64, 50, np.uint64)
    tables = {
        "orders": {"user_id": ids.repeat(8), "y": random.random(400)},
        "users": {"user_id": ids, "age": random.random(50)},
    }
    for name, columns in tables.items():
        pq.write_table(pa.table(columns), tmp_path / f"{name}.parquet")
    create_from_tables(
        tmp_path / "p", "p", sorted(tmp_path.glob("*.parquet")), "y", format=Format()
    )
    assert Draft(tmp_path / "p").reads("age")
