"""Streams a period of a family's prediction log, in batches of bounded size."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.app.errors import BadInput, Usage
from tondo.app.times import parse_time
from tondo.features.durations import parse_duration
from tondo.features.offline.lake import Condition, Lake, filter_rows
from tondo.features.offline.tables.event_files import match_stored_names
from tondo.features.system.lake_files import resolve_file_system
from tondo.serving.prediction_logs.records import without_caller

STATE_COLUMNS = ("states", "substitutes")
SUBSTITUTE_LEVEL = 2
"""The lowest degradation level at which a value may be an error, a default or from a snapshot."""
_BATCH_ROWS = 16_384
_READ_BUFFER_BYTES = 1 << 18


@dataclass(frozen=True, slots=True)
class ReplayPeriod:
    """The log rows whose ``column`` is in ``[start, end)`` (UTC µs). None means no end."""

    column: str
    start: int
    end: int | None

    @property
    def conditions(self) -> list[Condition]:
        """The conditions that select the period's rows."""
        bounds = ((">=", self.start), ("<", self.end))
        return [Condition(self.column, op, time) for op, time in bounds if time is not None]


def parse_period(since: str, until: str | None, now: int) -> ReplayPeriod:
    """Parses ``--since``, a time or a duration before the end, and ``--until``. Raises Usage.

    A duration alone selects what was served recently, even if requests named their own times.
    """
    hint = "Use a duration such as 30d, or a time such as 2026-01-31T12:00:00Z."

    def parse(text: str, end: int) -> int:
        try:
            return end - parse_duration(text) if _is_duration(text) else parse_time(text)
        except BadInput as error:
            raise Usage(error.what, hint) from None

    if since.isdigit() and int(since) < 10**9:
        raise Usage(f"--since {since} has no unit", hint)
    end = None if until is None else parse(until, now)
    is_relative = until is None or _is_duration(until)
    start = parse(since, now if is_relative or end is None else end)
    if end is not None and end <= start:
        raise Usage("the period must end after it starts", "Check --since and --until.")
    return ReplayPeriod("logged_at" if is_relative and _is_duration(since) else "at", start, end)


def _is_duration(text: str) -> bool:
    return text[-1:].islower()


def scan_log(
    lake: Lake, table: str, snapshot: int, period: ReplayPeriod, columns: Sequence[str] = ()
) -> Iterator[pa.Table]:
    """Yields a log table's rows in the period, oldest files first.

    Files without substitutes omit ``STATE_COLUMNS``, which take longer to read than all others.
    """
    file_lake: Any = lake
    schema = lake.describe(table).schema
    columns = columns or without_caller(schema).names
    ranges = file_lake.ranges(table, period.column, snapshot=snapshot)
    for file, first, last in sorted(ranges, key=lambda file_range: file_range[1]):
        if last >= period.start and (period.end is None or first < period.end):
            for rows in _read_file(file.path, schema, columns):
                yield filter_rows(rows, period.conditions)


def _read_file(location: str, schema: pa.Schema, columns: Sequence[str]) -> Iterator[pa.Table]:
    filesystem, path = resolve_file_system(location)
    options = {"pre_buffer": False, "buffer_size": _READ_BUFFER_BYTES}
    with pq.ParquetFile(path, filesystem=filesystem, **options) as file:
        for group in range(file.num_row_groups):
            level = pc.max(file.read_row_group(group, ["degradation"])[0]).as_py() or 0
            names = [n for n in columns if level >= SUBSTITUTE_LEVEL or n not in STATE_COLUMNS]
            stored = match_stored_names(names, set(file.schema_arrow.names))
            target = pa.schema([(name, schema.field(name).type) for name in stored.values()])
            for batch in file.iter_batches(_BATCH_ROWS, [group], [*stored]):
                yield pa.Table.from_arrays([batch[name] for name in stored], schema=target)
