"""``Expect(unique=…)`` keeps the rows that pandas keeps, and reports all others."""

from __future__ import annotations

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.conftest import Tondo
from tondo.app.data.features.service.load_lock import table_ingest_lock
from tondo.app.installation.compose import open_platform
from tondo.features import DefinitionError, Expect, Source, col
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import ingest, replace_range

NOW = 1_735_689_600_000_000
SCHEMA = {"at": "time", "amount": int, "id": int, "line": int, "order": str}
TYPES = [pa.timestamp("us", "UTC"), pa.int64(), pa.int64(), pa.int64(), pa.string()]
Row = tuple[Any, ...]
ROWS = st.tuples(
    st.integers(NOW, NOW + 3),
    st.sampled_from([None, -1, 1, 2]),
    st.none(),
    st.sampled_from([None, 0, 1, 2]),
    st.sampled_from([None, "a", "A", "é", "a long order number"]),
)
FILES = st.lists(st.lists(ROWS, min_size=1, max_size=10), min_size=1, max_size=3)


def source(expect: Expect, **options: Any) -> Source:
    """A source of order lines."""
    defaults = {"table": "lake.sales", "event_time": "at", "schema": SCHEMA}
    return Source("sales", expect=expect, **defaults | options)


def write(file: Path, rows: list[Row]) -> Path:
    """Writes a file whose digest differs from that of all others."""
    schema = pa.schema(zip(SCHEMA, TYPES, strict=True), {"name": file.name})
    pq.write_table(pa.table([*map(list, zip(*rows, strict=True))], schema=schema), file, 3)
    return file


def rows_of(lake: IcebergLake, table: str) -> Counter[Row]:
    """The rows of a table; none if it does not exist."""
    if table not in lake.tables():
        return Counter()
    at, *others = lake.scan(table, columns=[*SCHEMA]).select([*SCHEMA]).columns
    return Counter(zip(*(each.to_pylist() for each in (at.cast("int64"), *others)), strict=True))


def unexpected(stored: list[Row], new: list[Row], key: list[str], keep: bool) -> Counter[Row]:
    """The new rows that break a rule, according to pandas."""
    rows = stored + new
    frame = pd.DataFrame(rows, columns=[*SCHEMA])
    frame["is_new"] = frame.index >= len(stored)
    negative = frame[frame.is_new & (frame.amount == -1)].index
    rivals = (frame if keep else frame.drop(negative)).dropna(subset=key)
    rivals = rivals.sort_values(["is_new", *SCHEMA], na_position="first")
    repeated = rivals[rivals.duplicated(key) & rivals.is_new].index
    return Counter(rows[index] for index in {*negative, *repeated})


@pytest.mark.thorough
@settings(max_examples=25)
@given(
    loads=st.lists(st.tuples(FILES, st.booleans()), min_size=2, max_size=3),
    key=st.sampled_from([["order"], ["line"], ["order", "line"], ["at", "line"]]),
    keep=st.booleans(),
)
def test_loads_and_replacements_agree_with_pandas(
    loads: list[tuple[list[list[Row]], bool]], key: list[str], keep: bool
) -> None:
    """A row that another rule rejects does not claim its key."""
    sales = source(Expect({"positive": col("amount") > 0}, unique=key, keep=keep))
    stored, letters = Counter[Row](), Counter[Row]()
    with TemporaryDirectory() as folder:
        lake = IcebergLake(Path(folder, "lake"))
        for number, (generated, is_replacing) in enumerate(loads):
            # One valid row, because a replacement may not leave a day empty.
            files = [*generated, [(generated[0][0][0], 1, None, None, None)]]
            paths = [write(Path(folder, f"{number}-{n}.parquet"), f) for n, f in enumerate(files)]
            new = [row for file in files for row in file]
            if is_replacing:
                span = (min(row[0] for row in new), max(row[0] for row in new) + 1)
                stored = Counter(row for row in stored.elements() if row[0] not in range(*span))
                report = replace_range(lake, sales, paths, span)
            else:
                report = ingest(lake, sales, paths)
            broken = unexpected([*stored.elements()], new, key, keep)
            stored += Counter(new) if keep else Counter(new) - broken
            letters |= broken  # those of an earlier load are not stored again
            assert report.refused == (0 if keep else broken.total())
        assert rows_of(lake, "lake.sales") == stored
        assert rows_of(lake, "lake.sales_dead_letters") == letters


def test_repeats_of_one_event_do_not_break_the_rule(tmp_path: Path) -> None:
    """A row that contradicts its stored event is set aside, and does not claim its key."""
    sales, lake = source(Expect(unique="order"), event_id="id"), IcebergLake(tmp_path / "lake")

    def load(name: str, *rows: tuple[int | None, str], again: bool = False) -> tuple[int, ...]:
        file = write(tmp_path / f"{name}.parquet", [(NOW, 1, id, 0, order) for id, order in rows])
        report = ingest(lake, sales, [file], again=again)
        return report.rows, report.refused, report.known, report.conflicting

    assert load("first", (2, "a"), (1, "a"), (1, "a"), (None, "b"), (None, "b")) == (3, 2, 0, 0)
    assert load("second", (1, "a"), (1, "c"), (3, "c"), (4, "a"), (None, "a")) == (1, 2, 1, 1)
    assert load("third", (3, "c"), again=True) == (0, 0, 1, 0)


@pytest.mark.usefixtures("tondo")
def test_concurrent_loads_wait_for_each_other(tmp_path: Path) -> None:
    """Otherwise each would miss the keys of the other."""
    platform, sales = open_platform(), source(Expect(unique="order"))

    def load(number: int) -> int:
        file = write(tmp_path / f"{number}.parquet", [(NOW, 1, number, 0, "a")])
        with table_ingest_lock(platform.home, sales):
            return ingest(IcebergLake(tmp_path / "lake"), sales, [file]).rows

    with ThreadPoolExecutor(4) as pool:
        assert sum(pool.map(load, range(4))) == 1


def test_the_command_names_the_broken_rule(tondo: Tondo, tmp_path: Path) -> None:
    """The late row does not claim the key."""
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "definitions.py").write_text(
        "import tondo.features as f\n"
        "sales = f.Source('sales', table='lake.sales', event_time='at', available_at='seen',\n"
        "    schema={'at': 'time', 'seen': 'time', 'invoice': str},\n"
        "    lateness=f.days(1), expect=f.Expect(unique='invoice'))\n"
    )
    days = [(1, 4), (6, 7), (6, 6)]
    lines = [f"2025-01-0{at}T00:00:00Z,2025-01-0{seen}T00:00:00Z,a" for at, seen in days]
    (tmp_path / "sales.csv").write_text("\n".join(["at,seen,invoice", *lines]))
    assert tondo("apply", tmp_path / "shop", "--yes").code == 0
    result = tondo("features", "ingest", "sales", tmp_path / "sales.csv")
    assert "invoice is unique" in result.out + result.err
    letters = open_platform().lake().scan("lake.sales_dead_letters")
    assert [time.day for time in letters["seen"].to_pylist()] == [7]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"stream": "sales"}, "in a stream"),
        ({"event_time": ""}, "without event_time"),
        ({"before_image": "old"}, "with before_image"),
        ({"schema": SCHEMA | {"order": float}}, "of type float"),
        ({"schema": {"at": "time"}}, "not in its schema"),
    ],
)
def test_inexact_cases_are_refused(options: dict[str, Any], message: str) -> None:
    """When the source is defined."""
    with pytest.raises(DefinitionError, match=message):
        source(Expect(unique="order"), **options)


def test_the_rule_is_stored_only_if_set() -> None:
    """Earlier definitions keep their stored form."""
    assert "unique" not in to_data(Expect())
    assert from_data(to_data(Expect(unique="order"))) == Expect(unique=["order"])
