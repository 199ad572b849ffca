"""Sources without a schema: what their tables take from files."""

from __future__ import annotations

from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tondo.features import Source
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.offline.ingest import IngestReport, ingest
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables.lake_events import with_table_schema

AT = datetime(2024, 5, 1, tzinfo=UTC)
SOURCE = Source("visits", table="lake.visits", event_time="at")


def take(
    lake: MemoryLake, folder: Path, needed: dict[str, Any] | None = None, **columns: Any
) -> IngestReport:
    """Ingests a Parquet file with these columns and a time."""
    rows = len(next(iter(columns.values())))
    path = folder / f"{len(list(folder.iterdir()))}.parquet"
    pq.write_table(pa.table({"at": pa.array([AT] * rows), **columns}), path)
    return ingest(lake, SOURCE, [path], needed=needed or {})


def values(lake: MemoryLake, name: str) -> list[Any]:
    """A column of the table."""
    return list(lake.scan("lake.visits").column(name).to_pylist())


def test_every_type_with_a_meaning_is_taken(tmp_path: Path) -> None:
    """The others are left out, each with its reason; pandas' index is no column."""
    lake = MemoryLake()
    report = take(
        lake,
        tmp_path,
        price=pa.array([Decimal("1.10")]),
        number=pa.array([Decimal(7)], pa.decimal128(38, 0)),
        vector=pa.array([[1.0, 2.0]]),
        place=pa.array([{"city": "Oslo"}]),
        day=pa.array([date(2024, 5, 1)]),
        nothing=pa.nulls(1),
        raw=pa.array([b"\xff"]),
        __index_level_0__=pa.array([7]),
        __mine=pa.array([7]),
    )
    assert with_table_schema(SOURCE, lake).given_columns == {
        "at": "time",
        "price": "float",
        "number": "int",
        "vector": "list<float>",
        "place.city": "str",
    }
    assert report.ignored == ("day", "nothing", "__mine", "raw")
    assert report.left_out["nothing"] == "it has no values"
    assert "--times" in report.left_out["day"]


def test_new_columns_join_the_table(tmp_path: Path) -> None:
    """Earlier rows have none of them, nor do later files have to."""
    lake = MemoryLake()
    take(lake, tmp_path, user=pa.array([1]))
    take(lake, tmp_path, user=pa.array([2]), city=pa.array(["Oslo"]))
    take(lake, tmp_path, user=pa.array([3]))
    assert values(lake, "user") == [1, 2, 3]
    assert values(lake, "city") == [None, "Oslo", None]


def test_whole_numbers_that_pandas_made_floats_fit(tmp_path: Path) -> None:
    """pandas stores integers as floats if some are missing. An unread column with fractions is left
    out.
    """
    lake = MemoryLake()
    take(lake, tmp_path, visits=pa.array([1, 2]))
    take(lake, tmp_path, visits=pa.array([3.0, None]))
    assert values(lake, "visits") == [1, 2, 3, None]
    report = take(lake, tmp_path, visits=pa.array([0.5]), user=pa.array([1]))
    assert "row 1: 0.5 is not int" in report.left_out["visits"]
    assert values(lake, "visits")[-1] is None
    with pytest.raises(BadInput, match=r"0\.5 is not int"):
        take(lake, tmp_path, {"visits": None}, visits=pa.array([0.5]), user=pa.array([2]))


def test_hashed_ids_and_binary_text_are_strings(tmp_path: Path) -> None:
    """Small unsigned numbers stay numbers, and other bytes are left out."""
    lake, ids = MemoryLake(), pa.array([7, 2**63], pa.uint64())
    counts, cities = pa.array([1, 2], pa.uint64()), [b"Oslo", None]
    report = take(lake, tmp_path, {"id": None}, id=ids, n=counts, city=cities, raw=[b"\xff", b""])
    take(lake, tmp_path, {"id": None}, id=ids[:1])
    assert values(lake, "id") == ["7", str(2**63), "7"]
    assert (values(lake, "n"), values(lake, "city")) == ([1, 2, None], ["Oslo", None, None])
    assert [*report.left_out] == ["raw"]


def test_parts_that_differ_by_their_nulls_are_one_table(tmp_path: Path) -> None:
    """Whole numbers stay whole, and become floats only if one of them is a fraction."""
    for fraction, expected in ((2.0, [1, 2, None]), (2.5, [1.0, 2.5, None])):
        folder = tmp_path / str(fraction)
        folder.mkdir()
        parts = (pa.array([1]), pa.array([fraction, None]), pa.nulls(1))
        for number, part in enumerate(parts):
            table = pa.table({"x": part, "at": pa.array([AT] * len(part))})
            pq.write_table(
                table.select(["at", "x"] if number else ["x", "at"]), folder / f"{number}.parquet"
            )
        lake = MemoryLake()
        report = ingest(lake, SOURCE, [folder])
        assert values(lake, "x") == [*expected, None]
        kind = lake.describe("lake.visits").schema.field("x").type
        assert kind == (pa.int64() if fraction == 2 else pa.float64())
        assert report.rows == 4


def test_a_needed_column_keeps_its_file_out(tmp_path: Path) -> None:
    """A feature without its values would be wrong. Keys have the type of their entity."""
    lake = MemoryLake()
    with pytest.raises(BadInput, match="dates without a time zone"):
        take(lake, tmp_path, {"day": None}, day=pa.array([date(2024, 5, 1)]))
    with pytest.raises(BadInput, match="require column 'raw', but features cannot use type"):
        take(lake, tmp_path, {"raw": None}, raw=pa.array([[[1]]]))
    take(lake, tmp_path, {"user": "int"}, user=pa.array([1.0, None]))
    assert values(lake, "user") == [1, None]


def test_text_has_no_types_to_begin_with(tmp_path: Path) -> None:
    """The first file must have types, or the preview suggests some; later ones may be text."""
    lake = MemoryLake()
    (tmp_path / "a.csv").write_text("at,user,seen\n2024-05-01T00:00Z,7,yes\n")
    with pytest.raises(DefinitionError, match="declares no schema") as error:
        ingest(lake, SOURCE, [tmp_path / "a.csv"])
    assert "features preview" in error.value.hint
    take(lake, tmp_path, user=pa.array([1]))
    report = ingest(lake, SOURCE, [tmp_path / "a.csv"])
    assert values(lake, "user") == [1, 7]
    assert report.ignored == ("seen",)
