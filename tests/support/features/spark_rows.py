"""Generated rows of all types, and the ways in which they get into Spark and Tondo."""

from __future__ import annotations

import json
import pickle
import random
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa

from tests.servers.spark import Spark
from tondo.features import Source
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.ingest import ingest
from tondo.features.offline.lake import Condition
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.table_scans import scan_source

START = datetime(2025, 11, 2, 7, tzinfo=UTC)
"""Two hours before clocks go back in the zone of Spark's JVM."""
_TIMES = [
    datetime(1950, 6, 1, 1, 2, 3, 456_789, UTC),
    datetime(1969, 12, 31, 23, 0, 0, 500_000, UTC),
    datetime(1970, 1, 1, 2, 0, 0, 500_000, UTC),
    datetime(2100, 7, 1, 0, 0, 0, 1, UTC),
]
_COLUMNS = {
    "key": ("str", "string", ["007", "7", "a/b=c", "São Tomé", "50% +1:#?", "null", "🙂"]),
    "amount": ("float", "double", [0.1, -1e300, 5e-324, float("inf"), float("nan")]),
    "count": ("int", "bigint", [0, -(2**63), 2**63 - 1]),
    "flag": ("bool", "boolean", [True, False]),
    "seen": ("time", "timestamp", _TIMES),
    "scores": ("list<float>", "array<double>", [[], [None], [0.5, None, 2.0]]),
    "tags": ("list<str>", "array<string>", [[], ["", "é"]]),
    "visits": ("list<time>", "array<timestamp>", [[], [*_TIMES, None]]),
}
SCHEMA = {"id": "int", "at": "time"} | {name: column[0] for name, column in _COLUMNS.items()}
Rows = list[dict[str, Any]]


def make_rows(ids: Iterable[int] = range(48)) -> Rows:
    """Returns one row per id, half an hour apart."""
    return [
        {"id": id, "at": START + id * timedelta(minutes=30, microseconds=1)}
        | {n: random.Random(f"{id}{n}").choice([None, *c[2]]) for n, c in _COLUMNS.items()}
        for id in ids
    ]


def create_view(spark: Spark, folder: Path) -> None:
    """Creates the view ``events`` with the rows of ``make_rows()``."""
    path = folder / "events.json"
    path.write_text("\n".join(json.dumps(row, default=datetime.isoformat) for row in make_rows()))
    columns = ", ".join(f"{name} {column[1]}" for name, column in _COLUMNS.items())
    spark.sql(
        f"CREATE OR REPLACE TEMP VIEW events (id bigint, at timestamp, {columns}) "
        f"USING json OPTIONS (path '{path}', mode 'FAILFAST')"
    )


def comparable(rows: Rows | pa.Table) -> list[str]:
    """Returns sorted strings, in which NaN equals itself and 1 differs from 1.0."""
    rows = rows if isinstance(rows, list) else rows.to_pylist(maps_as_pydicts="strict")
    return sorted(json.dumps(row, default=str, sort_keys=True) for row in rows)


def read_in_place(
    at: Any, schema: Any = SCHEMA, where: Iterable[Condition] = (), **options: Any
) -> list[str]:
    """Reads an external table as joins do, and checks that a dataset's tasks get the same rows."""
    source = Source("events", at=at, event_time="at", schema=schema, **options)
    table = open_external(source, MemoryLake())
    table.check()
    snapshot = table.latest()
    rows = table.scan(snapshot, list(schema), list(where))
    scan = pickle.dumps(scan_source(source, MemoryLake(), snapshot, where=list(where)))
    assert comparable(pa.concat_tables(pickle.loads(scan).tables())) == comparable(rows)
    assert where or table.null_counts(snapshot, list(schema)).rows == rows.num_rows
    return comparable(rows)


def read_by_ingest(folder: Path, schema: Any = SCHEMA, **options: Any) -> list[str]:
    """Loads a folder into an empty lake and returns the stored rows."""
    source = Source("events", table="lake.events", event_time="at", schema=schema, **options)
    ingest(lake := MemoryLake(), source, [folder])
    return comparable(lake.scan("lake.events", columns=list(schema)))


def reading_warnings(at: Any, folder: Path, schema: Any) -> list[str]:
    """Returns the warnings of a read in place, and the report of a load."""
    options: Any = {"event_time": "at", "schema": schema, "times": "UTC"}
    table = open_external(Source("events", at=at, **options))
    report = ingest(MemoryLake(), Source("events", table="lake.events", **options), [folder])
    return [str([*table.reading_remarks(table.latest(), list(schema))]), str(report)]
