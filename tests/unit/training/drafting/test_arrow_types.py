"""``init --data`` uses a column of any Arrow type, or says why not."""

from __future__ import annotations

from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from tests.support.training.drafting.structure import ROWS, Draft, days, draft, loans, random
from tondo.app.errors import BadInput
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.reading.format import Format

__all__ = ["draft", "random"]
Random = np.random.Generator

LISTS = [[1], [1, 2], None]
VALUES = {
    "texts": pa.array([["a"], [], None]),
    "large_list": pa.array(LISTS, pa.large_list(pa.int8())),
    "list_view": pa.array(LISTS, pa.list_view(pa.int8())),
    "vector": pa.array([[1, 2], [3, 4], [5, 6]], pa.list_(pa.float32(), 2)),
    "stamps": pa.array(LISTS, pa.list_(pa.timestamp("s", "UTC"))),
    "nested": pa.array([[[1]], [], None]),
    "empty_lists": pa.array([[], [], None]),
    "pairs": pa.array([[("a", 1)], [], None], pa.map_(pa.string(), pa.int8())),
    "record": pa.array([{"a": 1}, {"a": 2}, None]),
    "blob": pa.array([b"\xff", b"a", None]),
    "token": pa.array([b"\xff" * 16, b"a" * 16, None], pa.uuid()),
    "text_view": pa.array(["a", "b", None], pa.string_view()),
    "category": pa.array([1, 2, None]).dictionary_encode(),
    "runs": pa.RunEndEncodedArray.from_arrays([1, 3], [1, 2]),
    "either": pa.UnionArray.from_sparse(pa.array([0, 0, 0], pa.int8()), [pa.array([1, 2, 3])]),
    "half": pa.array(np.array([1, 2, 3], np.float16)),
    "huge": pa.array([2**64 - 1, 1, None], pa.uint64()),
    "exact": pa.array([Decimal("1.5"), Decimal(2), None], pa.decimal256(50, 2)),
    "span": pa.array([1, 2, None], pa.duration("s")),
    "interval": pa.array([(1, 2, 3), (2, 3, 4), None], pa.month_day_nano_interval()),
    "clock": pa.array([1, 2, None], pa.time32("s")),
    "born": pa.array([0, 86_400_000, None], pa.date64()),
    "nothing": pa.nulls(3),
}


def write(path: Path, columns: dict[str, Any]) -> Path:
    """Writes an Arrow file that also has a column of each type."""
    table = pa.table(columns)
    for name, values in VALUES.items():
        table = table.append_column(
            f"{path.stem}_{name}", pa.concat_arrays([values] * (len(table) // 3))
        )
    with pa.ipc.new_file(path, table.schema) as file:
        file.write_table(table)
    return path


@pytest.mark.thorough
@pytest.mark.parametrize("time", ["lent_at", "none"])
def test_every_type_is_used_or_named(tmp_path: Path, random: Random, time: str) -> None:
    """In the table to learn from, and in linked ones."""
    readers = random.integers(0, 90, ROWS)
    tables = {
        "loans": loans(random, reader_id=readers),
        "readers": {"reader_id": range(90)},
        "visits": {"reader_id": readers, "at": days(random.uniform(0, 240, ROWS))},
    }
    files = [write(tmp_path / f"{name}.arrow", columns) for name, columns in tables.items()]
    lines = create_from_tables(tmp_path / "p", "p", files, "y", format=Format(), time=time)
    project = Draft(tmp_path / "p", lines)
    for name in (f"{table}_{name}" for table in tables for name in VALUES):
        assert name in project.said or project.reads(f"{name}(_a)?")  # a struct is flattened
    assert 'f.col("loans_texts").length()' in project.definitions
    project.load()


def test_a_list_cannot_be_predicted(tmp_path: Path, random: Random) -> None:
    """The error is Tondo's own."""
    file = write(tmp_path / "loans.arrow", loans(random))
    with pytest.raises(BadInput):
        create_from_tables(tmp_path / "p", "p", [file], "loans_texts", format=Format())
