"""Which rows an erasure keeps out, and what its ledger reveals."""

from __future__ import annotations

import os
import pickle
import zlib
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
from tondo.features.erasures.erased_keys import ErasedKeys, ErasureWatcher, micros_or
from tondo.features.erasures.hashes import KeyHashes
from tondo.features.erasures.key_text import subject_texts
from tondo.features.erasures.ledger import ErasureLedger
from tondo.features.erasures.rules import KeyColumns
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.offline.external.opening import last_erasure, open_external
from tondo.features.offline.iceberg import IcebergLake, copy_lake
from tondo.features.offline.lake import Lake
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables.lake_location import LakeLocation
from tondo.features.system.keyring import Keyring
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


def hide_keys(lake: Lake, source: Source, subject: Subject, now: int, rows: Any = ()) -> str:
    ledger, names = ErasureLedger(lake), subject.entity.keys
    name = ledger.open_rule(subject.entity, "")
    hashes = ledger.hashes(name).with_keys(subject_texts(subject), now, frozenset())
    for table in rows:
        keys = [table[column].combine_chunks() for column in names]
        hashes = hashes.with_future_events(keys, micros_or(table["ts"], 0))
    ledger.set_hashes(name, hashes, now)
    types = tuple(source.columns[column] for column in names)
    ledger.rules[name].add_erased_columns([KeyColumns(source.table, names, types)])
    ledger.save()
    return name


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


def test_a_copy_of_the_lake_needs_the_secret_and_a_task_gets_it(tmp_path: Path) -> None:
    source, keyring = write(tmp_path, [("7", "", 1, 1), ("700", "", 1, 1)]), Keyring(tmp_path / "s")
    original = IcebergLake(LakeLocation(tmp_path / "a", keyring=keyring))
    hide_keys(original, source, Subject.from_keys(CARD, zip(range(500))), 5)
    copy_lake(original, LakeLocation(tmp_path / "b"), print)
    with pytest.raises(DamagedData, match="lacks the secret"):
        visible(source, IcebergLake(tmp_path / "b"))
    sent = pickle.dumps(IcebergLake(LakeLocation(tmp_path / "b", keyring=keyring)))
    (tmp_path / "s").unlink()
    without_key = replace(source, name="t", schema={n: TYPES[n] for n in ("n", "ts", "seen")})
    assert visible(without_key, pickle.loads(sent)) == [1]


def test_the_stored_keys_differ_with_the_secret_and_have_no_plain_checksum(tmp_path: Path) -> None:
    source, documents = write(tmp_path, []), []
    for lake in (MemoryLake(), MemoryLake()):
        name = hide_keys(lake, source, Subject.from_key(CARD, [4711]), 5)
        documents.append(lake.read_document(name))
        assert lake.keyring.own_secret() not in documents[-1] + lake.read_document("erased-keys")
    checksum = {zlib.crc32(b"4711") % 2**20}
    known, guessed = (KeyHashes.decode(each, lake.keyring.own_secret()) for each in documents[::-1])
    assert (known.has_key("4711"), known.buckets == checksum) == (True, True)
    assert (guessed.has_key("4711"), guessed.buckets == checksum) == (False, False)


def test_a_stream_sees_each_new_erasure_and_outlasts_the_catalog(
    tmp_path: Path, monkeypatch
) -> None:
    source = write(tmp_path, [("1", "", 1, 1), ("2", "", 1, 1)])
    rows, watcher = pq.read_table(source.table), ErasureWatcher(lake := MemoryLake())
    for key, expected in ((1, [True, False]), (2, [True, True])):
        hide_keys(lake, source, Subject.from_key(CARD, [key]), 5)
        assert watcher.erased_keys(source).mask(rows).tolist() == expected
    assert ErasedKeys(source, lake, before=5).mask(rows).tolist() == [False, False]

    def fail(name: str) -> str:
        raise Unavailable("the catalog is down")

    monkeypatch.setattr(lake, "read_document", fail)
    assert watcher.erased_keys(source).mask(rows).tolist() == [True, True]


def test_rows_cannot_be_read_without_the_lake(tmp_path: Path) -> None:
    table = open_external(write(tmp_path, []))
    with pytest.raises(TypeError, match="pass the lake"):
        table.scan(table.latest(), ["n"])


@pytest.mark.parametrize(
    ("values", "kept"),
    [
        ([7, 8], [1]),
        ([7.0, 7.5], [1]),
        (["7.0", "8.0"], [1]),
        (["7", "seven"], [1]),
        ([True, False], [0, 1]),
        ([[7], [8]], [0, 1]),
    ],
)
def test_an_undeclared_key_is_read_in_any_type_and_only_where_it_exists(
    tmp_path: Path, values: list[Any], kept: list[int]
) -> None:
    times = pa.array([1, 1], to_arrow("time"))
    rows, schema = pa.table({"n": [0, 1], "ts": times}), {"n": "int", "ts": "time"}
    source = Source("s", at=Parquet(tmp_path), event_time="ts", schema=schema)
    with_key = source.with_schema(schema | {"a": "int"})
    hide_keys(lake := MemoryLake(), with_key, Subject.from_key(CARD, [7]), 5)
    pq.write_table(rows, tmp_path / "1.parquet")
    assert (visible(source, lake), last_erasure(source, lake)) == ([0, 1], 0)
    old_snapshot = open_external(source).latest()

    pq.write_table(rows.append_column("a", pa.array(values)), path := tmp_path / "2.parquet")
    os.utime(path, (later := path.stat().st_mtime + 1, later))
    assert (visible(source, lake), last_erasure(source, lake)) == ([0, 1, *kept], 5)
    assert open_external(source, lake).scan(old_snapshot, ["n"]).num_rows == 2
