"""Generated loads whose rows share ids or keys, against a dictionary that keeps one row of each."""

from __future__ import annotations

import random
from collections import defaultdict
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tondo.features import BadInput, Entity, FeatureView, Source, col, count, days, last
from tondo.features import sum as total
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import DAY
from tondo.features.offline.checks.load_review import added_rows_reader, find_conflicts
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import ingest, replace_range
from tondo.features.offline.join import join_local
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.testing import ManualClock
from tondo.training.canvas import CanvasModel, RandomSplit, Spine
from tondo.training.rows.spine import LABEL, read_spine

Row = dict[str, Any]
TIME, NOW = pa.timestamp("us", tz="UTC"), 100 * DAY
PEOPLE = ["ann", "bob", "cy"]
PERSON = Entity("person", key="who")
SEEDS = [
    *range(2),
    *(pytest.param(seed, marks=pytest.mark.thorough) for seed in range(2, 40)),
]


def load(lake: IcebergLake, source: Source, rows: list[Row], now: int, again: bool = False) -> Any:
    """Ingests rows from a new file."""
    types = {"str": pa.string(), "int": pa.int64(), "time": TIME}
    schema = pa.schema([(name, types[kind]) for name, kind in source.given_columns.items()])
    file = lake.root / f"{now}.parquet"
    pq.write_table(pa.Table.from_pylist(rows, schema), file)
    return ingest(lake, source, [file], clock=ManualClock(now), again=again)


def assert_engines_give(expected: list[list[Any]], view: FeatureView, lake: IcebergLake) -> None:
    """The join in memory, the staged join and the online store have these values, by person."""
    plan = resolve(Library.from_definitions([view]), f"{view.name}:*")
    spine = pa.table({"who": PEOPLE, "event_time": pa.array([2 * NOW] * len(PEOPLE), TIME)})
    for is_staged in (False, True):
        join_local(plan, lake, spine, lake.root / "out.parquet", always_staged=is_staged)
        joined = pq.read_table(lake.root / "out.parquet").drop_columns(spine.column_names)
        assert [list(row.values()) for row in joined.to_pylist()] == expected
    store = MemoryStore()
    materialize(view, lake, store, 2 * NOW, now=2 * NOW)
    served = FeatureReader(plan, store, cache_us=0, clock=ManualClock(2 * NOW)).read(
        [{"who": who} for who in PEOPLE], [2 * NOW] * len(PEOPLE)
    )
    assert [list(each.values) for each in served] == expected


WINDOWED = Source("s", table="lake.s", event_time="at", event_id="id", duplicates_within=days(2),
                  schema={"id": int, "who": str, "a": int, "at": "time"})  # fmt: skip


@pytest.mark.parametrize("seed", SEEDS[1:8])
def test_the_order_of_loads_does_not_matter_with_a_window(tmp_path: Path, seed: int) -> None:
    """Overlapping files store each copy once."""
    draw, lake = random.Random(seed), IcebergLake(tmp_path)
    copies = draw.sample([(number, day) for number in range(5) for day in range(8)], 18)
    rows = [{"id": number, "who": "ann", "a": 1 << bit, "at": day * DAY}
            for bit, (number, day) in enumerate(copies)]  # fmt: skip
    for start in (0, 6, 12):
        load(lake, WINDOWED, rows[start : start + 8], NOW + start)
    assert lake.scan("lake.s").num_rows == len(rows)
    expected = sum(
        1 << bit
        for bit, (number, day) in enumerate(copies)
        if not {(number, day - 1), (number, day - 2)}.intersection(copies)
    )
    view = FeatureView("v", entity=PERSON, source=WINDOWED, features={"a": total(col("a"))})
    assert_engines_give([[expected], [None], [None]], view, lake)


def test_replacing_does_not_revive_a_copy_of_a_recurring_id(tmp_path: Path) -> None:
    """The id also counts on another day, which must not hide the change."""
    lake = IcebergLake(tmp_path)
    rows = [{"id": 1, "who": "ann", "a": 1, "at": day * DAY} for day in (1, 2, 9)]
    load(lake, WINDOWED, rows, NOW)
    file = tmp_path / "new.csv"
    file.write_text("id,who,a,at\n2,ann,1,1970-01-02T00:00:00Z\n")
    with pytest.raises(BadInput, match="would activate duplicates"):
        replace_range(lake, WINDOWED, [file], (DAY, 2 * DAY))


@pytest.mark.sampled
@pytest.mark.parametrize("seed", SEEDS)
def test_the_first_load_of_an_id_decides(tmp_path: Path, seed: int) -> None:
    """In features and labels alike; every row that differs is reported."""
    draw, lake = random.Random(seed), IcebergLake(tmp_path)
    kind = draw.choice(["int", "str"])
    names = draw.choice([("id",), ("id",), ("id", "who")])
    schema = {"id": kind, "who": "str", "a": "int", "b": "int", "at": "time"}
    source = Source("s", table="lake.s", event_time="at", event_id=names, schema=schema,
                    bucket_by=draw.choice([None, "who"]))  # fmt: skip
    winners: dict[Any, Row] = {}
    stored: list[Row] = []
    for number in range(4):
        rows = draw.sample(stored, min(2, len(stored)))
        for _ in range(12):
            id = draw.randrange(5 * number, 5 * number + 12)
            values = {"who": draw.choice(PEOPLE), "a": draw.randrange(3), "b": draw.randrange(3)}
            text = f"{'é' * 14}{id:04}"  # longer than the bounds that Iceberg keeps
            rows.append({"id": id if kind == "int" else text, **values, "at": draw.randrange(2)})
        by_id = defaultdict(list)
        for row in rows:
            by_id[tuple(row[name] for name in names)].append(row)
        new = {id: rivals for id, rivals in by_id.items() if id not in winners}
        differing = [r for id in by_id.keys() - new.keys() for r in by_id[id] if r not in stored]
        report = load(lake, source, rows, NOW + number, again=draw.random() < 0.3)
        assert report.conflicting == len(differing)
        if number == 0:
            found = find_conflicts(
                added_rows_reader(lake, "lake.s", None, report.snapshot), source, names
            )
            assert found.ids == sum(any(r != rivals[0] for r in rivals) for rivals in new.values())
        for id, rivals in new.items():
            winners[id] = min(rivals, key=lambda r: (r["at"], r["a"], r["b"], r["who"]))
            stored += rivals
    features = {"n": count(), "a": total(col("a")), "ab": total(col("a") * col("b"))}
    own = [[row for row in winners.values() if row["who"] == who] for who in PEOPLE]
    expected = [
        [len(rows), sum(r["a"] for r in rows), sum(r["a"] * r["b"] for r in rows)]
        if rows
        else [0, None, None]
        for rows in own
    ]
    view = FeatureView("v", entity=PERSON, source=source, features=features)
    assert_engines_give(expected, view, lake)
    spine = Spine(table="lake.s", time="at", label="a")
    model = CanvasModel("p.m", "v", spine, RandomSplit(by="who"), answer="value")
    table = LakeEvents(lake, "lake.s")
    labels = read_spine(model, table, table.latest(), (), [source])[LABEL].to_pylist()
    assert sorted(labels) == sorted(row["a"] for row in winners.values())


@pytest.mark.parametrize("seed", SEEDS)
def test_facts_of_one_load_are_never_mixed(tmp_path: Path, seed: int) -> None:
    """One whole row wins, even by a column that the view does not read."""
    draw, lake = random.Random(seed), IcebergLake(tmp_path)
    source = Source("s", table="lake.s", schema={"who": str, "a": int, "b": int, "c": int})
    known: dict[str, Row] = {who: {"b": None, "c": None} for who in PEOPLE}
    for number in range(2):
        rows = [
            {"who": draw.choice(PEOPLE), **{n: draw.choice([None, 0, 1, 2]) for n in "abc"}}
            for _ in range(8)
        ]
        load(lake, source, rows, NOW + number)
        for who in {row["who"] for row in rows}:
            rivals = (row for row in rows if row["who"] == who)
            row = max(rivals, key=lambda r: [-1 if r[n] is None else r[n] for n in "abc"])
            known[who] |= {name: row[name] for name in "bc" if row[name] is not None}
    features = {name: last(col(name)) for name in "bc"}
    view = FeatureView("v", entity=PERSON, source=source, features=features)
    assert_engines_give([[known[who][name] for name in "bc"] for who in PEOPLE], view, lake)


@pytest.mark.parametrize(("day", "id", "is_refused"), [(1, 8, True), (1, 7, False), (2, 8, False)])
def test_a_replacement_never_revives_a_duplicate(
    tmp_path: Path, day: int, id: int, is_refused: bool
) -> None:
    """The row that counts may be corrected, and the one that does not may be removed."""
    lake = IcebergLake(tmp_path)
    source = Source("s", table="lake.s", event_time="at", event_id="id",
                    schema={"id": int, "at": "time"})  # fmt: skip
    load(lake, source, [{"id": 7, "at": DAY}, {"id": 7, "at": 2 * DAY}], NOW)
    file, span = tmp_path / "new.parquet", (day * DAY, (day + 1) * DAY)
    pq.write_table(pa.table({"id": [id], "at": pa.array([day * DAY], TIME)}), file)
    if is_refused:
        with pytest.raises(BadInput, match="duplicates on 1970-01-03"):
            replace_range(lake, source, [file], span)
        assert lake.scan("lake.s")["id"].to_pylist() == [7, 7]
    else:
        assert replace_range(lake, source, [file], span).replaced == 1
