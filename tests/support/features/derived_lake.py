"""A lake with order lines, for tests of derived tables."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

import pyarrow as pa

import tondo.features as f
from tondo.features.derived.refresh import DeriveReport, derive
from tondo.features.durations import DAY
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import source_table_spec
from tondo.features.testing import ManualClock

HOUR = DAY // 24
LINES = f.Source(
    "lines", table="lake.lines", event_time="t", schema={"k": int, "t": datetime, "x": int}
)


def derived(
    code: Any, *inputs: f.Source, name: str = "out", lookback: int | None = None, **options: Any
) -> f.Source:
    """Returns a source that a query or function derives, by default from ``LINES``."""
    kind = f.Select if isinstance(code, str) else f.RayData
    derivation = kind(code, inputs=inputs or [LINES], lookback=lookback)
    return f.Source(name, table=f"lake.{name}", event_time="t", derived=derivation, **options)


def to_tuples(table: pa.Table) -> list[tuple[Any, ...]]:
    """Returns rows with times in µs."""
    columns = (c.cast(pa.int64()) if pa.types.is_timestamp(c.type) else c for c in table.columns)
    return list(zip(*(column.to_pylist() for column in columns), strict=True))


class DerivedLake:
    """A lake whose clock starts on day 100."""

    def __init__(self, location: Any) -> None:
        self.clock = ManualClock(100 * DAY)
        self.lake = IcebergLake(location, self.clock)

    def add(self, rows: Sequence[Sequence[Any]], source: f.Source = LINES) -> None:
        spec = source_table_spec(source)
        self.lake.create(spec)
        records = [dict(zip(source.columns, row, strict=True)) for row in rows]
        self.lake.append(source.table, pa.Table.from_pylist(records, spec.schema))

    def derive(self, source: f.Source, **options: Any) -> DeriveReport:
        return derive(self.lake, source, clock=self.clock, **{"check": False, **options})

    def rows(self, columns: str = "k t x", table: str = "lake.out") -> list[tuple[Any, ...]]:
        return sorted(to_tuples(self.lake.scan(table, columns=columns.split())))

    def files_on_disk(self) -> set[str]:
        return {str(path) for path in Path(self.lake.folder("lake.out")).rglob("*.parquet")}
