"""Which rows of an external table an erasure hides."""

from __future__ import annotations

import pickle
import shutil
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.features import Entity, Parquet, Source
from tondo.features.definitions.subject import Subject
from tondo.features.offline.iceberg import IcebergLake, copy_lake
from tondo.features.offline.lake import Lake
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables.lake_location import LakeLocation
from tondo.features.outside.erased_keys import hide_keys
from tondo.features.outside.table import open_external
from tondo.features.values.dtypes import to_arrow

TYPES = {"n": "int", "a": "str", "b": "str", "ts": "time", "seen": "time"}
CARD = Entity("card", key="a", type=int)
PARTS, TIMES = st.sampled_from(["", " ", "é"]), st.integers(0, 6)
ROWS = st.lists(st.tuples(PARTS | st.none(), PARTS, TIMES, TIMES), max_size=12)


def write(folder: Path, rows: list[Any], **changed_types: str) -> Source:
    types = TYPES | changed_types
    schema = pa.schema({name: to_arrow(dtype) for name, dtype in types.items()})
    records = [dict(zip(types, (n, *row), strict=True)) for n, row in enumerate(rows)]
    pq.write_table(pa.Table.from_pylist(records, schema), path := folder / "rows.parquet")
    return Source("s", at=Parquet(path), event_time="ts", available_at="seen", schema=types)


def visible(source: Source, lake: Lake) -> list[int]:
    """Reads as a task does. A lake in memory cannot be pickled, so the task has none."""
    table = open_external(source, lake)
    parts = pickle.loads(pickle.dumps(table.split(table.latest(), (), 10)))
    return [n for part, _ in parts for n in part.scan(table.latest(), ["n"])["n"].to_pylist()]


@given(ROWS, ROWS, st.lists(st.tuples(st.lists(PARTS, min_size=1, max_size=2), TIMES), max_size=3))
def test_only_new_and_later_events_of_an_erased_key_are_read(
    old_rows: list[Any], new_rows: list[Any], erasures: list[Any]
) -> None:
    lake, rows, hidden = MemoryLake(), old_rows + new_rows, set[int]()
    with TemporaryDirectory() as folder:
        source = write(Path(folder), old_rows)
        for key, now in erasures:
            size = len(key)
            subject = Subject.from_key(Entity("e", key=("a", "b")[:size], type=(str,) * size), key)
            hide_keys(lake, source, subject, now, [pq.read_table(source.table)])
            own = {n: row[2:] for n, row in enumerate(rows) if [*row[:size]] == key}
            hidden |= {n for n in own if min(own[n]) <= now or n < len(old_rows)}
        result = set(visible(write(Path(folder), rows), lake))
    assert not result & hidden
    # A new row with the key and the event time of an erased one may be its copy.
    erased_events = {(rows[n][0], rows[n][2]) for n in hidden if n < len(old_rows)}
    assert {
        n
        for n, row in enumerate(rows)
        if n not in hidden and (n < len(old_rows) or (row[0], row[2]) not in erased_events)
    } <= result


@pytest.mark.parametrize(
    ("dtype", "key", "other"),
    [
        ("int", 10**15, 1),
        ("str", str(10**15), f"0{10**15}"),
        ("float", 1e15, 1e15 + 0.5),
        ("list<int>", [1, 10**15], [1]),
    ],
)
def test_a_key_is_found_in_any_type(tmp_path: Path, dtype: str, key: Any, other: Any) -> None:
    source = write(tmp_path, [(each, "", 1, 1) for each in (key, other, None)], a=dtype)
    for erased_source in (source, source.with_schema(TYPES)):
        hide_keys(lake := MemoryLake(), erased_source, Subject.from_key(CARD, [10**15]), 5)
        assert visible(source, lake) == [1, 2]


def test_the_keys_follow_the_table_the_name_and_a_copy_of_the_lake(tmp_path: Path) -> None:
    source = write(tmp_path, [("7", "", 1, 1), ("700", "", 1, 1)])
    original = IcebergLake(tmp_path / "a")
    hide_keys(original, source, Subject.from_keys(CARD, zip(range(500))), 5)
    copy_lake(original, LakeLocation(tmp_path / "b"), print)
    lake = IcebergLake(tmp_path / "b")
    without_key = replace(source, name="t", schema={n: TYPES[n] for n in ("n", "ts", "seen")})
    moved = replace(source, table="", at=Parquet(shutil.copy(source.table, tmp_path / "c.parquet")))
    assert visible(without_key, lake) == visible(moved, lake) == [1]
    assert visible(replace(moved, name="unrelated"), lake) == [0, 1]


def test_rows_cannot_be_read_without_the_lake(tmp_path: Path) -> None:
    table = open_external(write(tmp_path, []))
    with pytest.raises(TypeError, match="pass the lake"):
        table.scan(table.latest(), ["n"])
