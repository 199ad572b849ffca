"""Every path reads the same values from the same rows, or every path refuses them."""

from __future__ import annotations

import csv
import json
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo
import tondo.features as f
from tondo.app.client.deploy_steps import _ingest, _Transcript
from tondo.features import BadInput
from tondo.features.frames.frame import read_frame, read_rows
from tondo.training import CanvasModel, RandomSplit, Spine

START = datetime(2025, 1, 1, tzinfo=UTC)
BERLIN = ZoneInfo("Europe/Berlin")
TYPES = {"code": str, "n": int, "x": float, "flag": bool, "due": datetime}
Row = dict[str, Any]


class Form(NamedTuple):
    """How a column is written, and the options without which it is ambiguous."""

    column: str
    write: Callable[[Any], Any]
    type: pa.DataType | None = None
    options: dict[str, str] = {}  # noqa: RUF012
    is_valid: bool = True


def _local(time: datetime) -> datetime:
    return time.astimezone(BERLIN).replace(tzinfo=None)


ZONE = {"times": BERLIN.key}
FORMS = {
    "flags as 0 and 1": Form("flag", int, pa.int8()),
    "flags as floats": Form("flag", float),
    "flags as text": Form("flag", lambda flag: str(flag).lower()),
    "flags as 0 and 2": Form("flag", lambda flag: 2, is_valid=False),
    "integers as floats": Form("n", float),
    "integers as text": Form("n", str),
    "unsigned integers": Form("n", int, pa.uint64()),
    "decimal integers": Form("n", Decimal, pa.decimal128(9, 0)),
    "fractions": Form("n", lambda n: n + 0.5, is_valid=False),
    "ids that became floats": Form("n", lambda n: float(2**60 + n), is_valid=False),
    "floats as integers": Form("x", int),
    "floats as text": Form("x", str),
    "categories": Form("code", str, pa.dictionary(pa.int8(), pa.string())),
    "binary text": Form("code", str.encode),
    "unsigned ids": Form("code", int, pa.uint64()),
    "times in a zone": Form("due", lambda time: time.astimezone(BERLIN)),
    "times as text": Form("due", datetime.isoformat),
    "Unix times": Form("due", lambda time: int(time.timestamp())),
    "local times": Form("due", _local, options=ZONE),
    "local text": Form("due", lambda time: str(_local(time)), options=ZONE),
    "day first": Form("due", lambda t: f"{t:%d/%m/%Y %H:%M}Z", options={"dates": "day-first"}),
}


def _write_csv(table: pa.Table, path: Path) -> Path:
    with path.open("w") as file:
        writer = csv.DictWriter(file, table.column_names)
        writer.writeheader()
        writer.writerows(json.loads(json.dumps(table.to_pylist(), default=_to_text)))
    return path


def _write_json(table: pa.Table, path: Path) -> Path:
    path.write_text(json.dumps(table.to_pylist(), default=_to_text))
    return path


def _to_text(value: Any) -> str:
    return value.decode() if isinstance(value, bytes) else str(value)


FRAMES: dict[str, Callable[[pa.Table], Any]] = {
    "Arrow": lambda table: table,
    "reader": pa.Table.to_reader,
    "pandas": lambda table: table.to_pandas(types_mapper=pd.ArrowDtype),
    "Polars": pl.from_arrow,
    "DuckDB": lambda table: duckdb.from_arrow(table),
    "generator": lambda table: (row for row in table.to_pylist()),
}
FILES: dict[str, Callable[[pa.Table, Path], Any]] = {
    "parquet": lambda table, path: pq.write_table(table, path) or path,
    "csv": _write_csv,
    "json": _write_json,
}


def _random_rows(random: Random, size: int, gaps: float) -> list[Row]:
    rows = [
        {
            "code": str(2**63 + random.randrange(3)),
            "n": random.randrange(4),
            "x": float(random.randrange(4)),
            "flag": random.random() < 0.5,
            "due": START + timedelta(days=random.randrange(9), hours=random.randrange(24)),
        }
        for _ in range(size)
    ]
    return [
        {name: None if index and random.random() < gaps else value for name, value in row.items()}
        | {"event_time": START + timedelta(minutes=index)}
        for index, row in enumerate(rows)
    ]


class World:
    """A view that returns its request, and a model and its file, which depend on every field."""

    def __init__(self, folder: Path) -> None:
        self.folder, self._numbers = folder, count()
        self.store = store = tondo.open(folder / "home", project="p")
        self.echo = f.RequestView(
            "echo", request=TYPES, features={f"as_{n}": f.col(n) for n in TYPES}
        )
        features = {"hour": f.col("due").hour()} | {f"as_{n}": f.col(n) for n in [*TYPES][:4]}
        inputs = f.RequestView("inputs", request=TYPES, features=features)
        rows = [
            row
            | {"y": row["due"].hour + 3 * row["flag"] + row["n"] + row["x"] + int(row["code"]) % 3}
            for row in _random_rows(Random(0), 600, 0)
        ]
        source = f.Source.from_frame("examples", rows, event_time="event_time")
        store.ingest(source, rows)
        spine = Spine(source, label="y", label_delay=0)
        self.model = CanvasModel(
            family="p.m", service=[inputs], spine=spine, answer="value", split=RandomSplit(by="due")
        )
        self.run = store.train(self.model, local=True)
        store.apply(self.model)
        store.export_model(self.run, folder / "m.tondo", features="all")
        self.file = tondo.load(folder / "m.tondo")

    def path(self, suffix: str) -> Path:
        return self.folder / f"rows{next(self._numbers)}.{suffix}"

    def ingest(self, rows: Any, options: dict[str, str]) -> list[Any]:
        name, schema = f"rows{next(self._numbers)}", {**TYPES, "event_time": datetime}
        source = f.Source(name, table=f"lake.{name}", event_time="event_time", schema=schema)
        self.store.ingest(source, rows, **options)
        table = self.store._transport.platform.lake().scan(source.table).sort_by("event_time")
        return table.select([*TYPES]).to_pylist()

    def join(self, rows: Any, options: dict[str, str]) -> list[Any]:
        table = self.store.join(rows, self.echo, **options)
        return table.select([f"echo__as_{n}" for n in TYPES]).rename_columns([*TYPES]).to_pylist()

    def predict_rows(self, rows: Any, options: dict[str, str]) -> list[Any]:
        return self.store.predict_rows(self.run, rows, **options)["prediction"].to_pylist()

    def predict_frame(self, rows: Any, options: dict[str, str]) -> list[Any]:
        return pa.table(self.file.predict_frame(rows, **options))["prediction"].to_pylist()

    def request(self, rows: list[Row]) -> list[Any]:
        """Predicts through the API's own format."""
        requests = [{"request": {name: row[name] for name in TYPES}} for row in rows]
        body = json.loads(json.dumps({"rows": requests}, default=datetime.isoformat))
        return self.file.predict_raw(body)["predictions"]


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    world = World(tmp_path_factory.mktemp("paths"))
    yield world
    world.file.close()


@pytest.mark.thorough
@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.release) for n in (1, 2))])
@pytest.mark.parametrize("name", FORMS)
def test_every_path_reads_a_column_in_the_same_way(world: World, name: str, seed: int) -> None:
    form, random = FORMS[name], Random(f"{name}{seed}")
    rows = _random_rows(random, 6, 0.15)
    column = [None if row[form.column] is None else form.write(row[form.column]) for row in rows]
    table = pa.Table.from_pylist(rows)
    table = table.drop_columns(form.column).append_column(form.column, pa.array(column, form.type))
    values = [{each: row[each] for each in TYPES} for row in rows]
    predictions = pytest.approx(world.request(rows), rel=1e-6)
    frame, suffix = random.choice([*FRAMES]), random.choice([*FILES])
    for read, expected in (
        (world.ingest, values),
        (world.join, values),
        (world.predict_rows, predictions),
        (world.predict_frame, predictions),
    ):
        inputs = [FRAMES[frame](table)]
        if read != world.predict_frame:
            inputs.append(FILES[suffix](table, world.path(suffix)))
        for each in inputs:
            if form.options or not form.is_valid:
                with pytest.raises(BadInput, match=form.column) as refusal:
                    read(each, {})
                assert all(f'{n}="{v}"' in refusal.value.hint for n, v in form.options.items())
                assert read == world.ingest or "source" not in str(refusal.value)
            if form.is_valid:  # with the same reader or generator, as the hint says
                assert read(each, form.options) == expected, (read.__name__, frame, suffix)
    if form.column in ("flag", "n", "x") and type(column[0]) in (int, float):
        if form.is_valid:
            assert world.request(table.to_pylist()) == predictions
        else:
            with pytest.raises(BadInput, match=form.column):
                world.request(table.to_pylist())


@pytest.mark.thorough
def test_deploy_refuses_ambiguous_times_with_a_hint_at_the_source(world: World) -> None:
    project = world.folder / "deployed"
    (project / "data").mkdir(parents=True)
    (project / "data" / "visits.csv").write_text("at,n\n2025-01-31 10:00,1\n")
    options: dict[str, Any] = {
        "table": "lake.visits",
        "event_time": "at",
        "schema": {"at": datetime},
    }
    deploy = partial(_ingest, world.store, project, "visits", _Transcript(print, project))
    world.store.apply(f.Source("visits", **options))
    with pytest.raises(BadInput, match=r'times="UTC".*definition of source visits'):
        deploy()
    world.store.apply(f.Source("visits", times="UTC", **options))
    assert deploy()["rows"] == 1


@pytest.mark.thorough
def test_times_without_a_name_are_read_as_in_a_file_or_get_a_hint(world: World) -> None:
    rows = _random_rows(Random(0), 3, 0)
    frame, expected = pd.DataFrame(rows), world.join(rows, {})
    frame = frame.set_index("event_time").rename_axis(None)
    with pytest.raises(BadInput, match=r"rename_axis\('event_time'\)"):
        world.join(frame, {})
    assert world.join(frame.rename_axis("event_time"), {}) == expected
    frame.to_parquet(path := world.path("parquet"))
    nameless = pq.read_table(path).rename_columns([*TYPES, ""])
    for each in (path, pq.read_table(path), pl.read_parquet(path), nameless):
        assert world.join(each, {"time": "unnamed_1"}) == expected
        assert f.Source.from_frame("s", each, event_time="unnamed_1").columns["n"] == "int"
    assert world.store.join(nameless, world.echo, time="unnamed_1").column_names[:6] == [*TYPES, ""]


def test_from_frame_says_that_it_declares_utc(caplog: pytest.LogCaptureFixture) -> None:
    assert f.Source.from_frame("s", {"at": [_local(START)]}, event_time="at").times == "UTC"
    assert "reads 'at' as UTC" in caplog.text


def test_from_frame_finds_hashed_ids_and_binary_text() -> None:
    source = f.Source.from_frame("s", {"id": [2**63], "city": [b"Oslo"]}, event_time=None)
    assert (source.columns["id"], source.columns["city"]) == ("str", "str")


ROWS = [{"a": 1}, {"a": 2}]


@pytest.mark.parametrize(
    "rows",
    [
        lambda: pa.Table.from_pylist(ROWS).to_reader(),
        lambda: duckdb.sql("SELECT * FROM (VALUES (1), (2)) t(a)"),
        lambda: duckdb.sql("SELECT * FROM (VALUES (1), (2)) t(a)").arrow(),
        lambda: (row for row in ROWS),
        lambda: {"a": (n for n in (1, 2))},
    ],
)
def test_readers_and_generators_can_be_passed_again(rows: Callable[[], Any]) -> None:
    same_rows = rows()
    assert f.Source.from_frame("s", same_rows).columns["a"] == "int"
    assert read_rows(same_rows) == read_rows(same_rows) == ROWS


@pytest.mark.parametrize(
    "rows",
    [
        lambda: iter(ROWS),
        lambda: map(dict, ROWS),
        lambda: csv.DictReader(["a", "1"]),
        lambda: {"a": iter([1, 2])},
    ],
)
def test_other_iterators_are_refused_once_they_are_used_up(rows: Callable[[], Any]) -> None:
    same_rows = rows()
    assert read_frame(same_rows).rows
    with pytest.raises(BadInput, match="only once"):
        read_frame(same_rows)


def test_rows_that_a_failed_call_began_to_read_are_refused() -> None:
    rows = (row for row in [{"a": 1}, 7, {"a": 2}])
    with pytest.raises(BadInput, match="invalid row"):
        read_frame(rows)
    with pytest.raises(BadInput, match="stopped in the middle"):
        read_frame(rows)


def test_an_iterator_that_never_had_rows_is_empty() -> None:
    rows: Iterator[Row] = iter([])
    assert read_rows(rows) == read_rows(rows) == []
