"""Validates the rows that an engine returns, and writes them as data files."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features.definitions.sources import Source
from tondo.features.derived.columns import convert_rows
from tondo.features.derived.row_files import micros, range_mask, scratch_layout
from tondo.features.durations import DAY
from tondo.features.errors import BadInput
from tondo.features.offline.tables.data_files import FileLayout, WrittenFile
from tondo.features.offline.tables.event_files import escape_name
from tondo.features.reading.column import ConversionWarnings
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.time_ranges import END, START, Ranges, merge

VIOLATION_COLUMN = "__violation"


@dataclass(slots=True)
class WrittenRows:
    """The files of a result, and a summary of the rows that need attention.

    Attributes:
        unexpected: Temporary files with the rows that violate ``expect``.
        pending: The days of the rows that were withheld because they are not available yet.
        due: The time at which the first of those becomes available, or END.
        warnings: The number of rows that each conversion warning applies to.
    """

    files: list[WrittenFile] = field(default_factory=list)
    unexpected: list[WrittenFile] = field(default_factory=list)
    pending_rows: int = 0
    pending: Ranges = ()
    due: int = END
    warnings: dict[str, int] = field(default_factory=dict)

    @classmethod
    def combine(cls, parts: Iterable[WrittenRows]) -> WrittenRows:
        """Adds up results. Also restores the tuples of one that was sent as JSON."""
        parts = list(parts)
        return cls(
            files=[WrittenFile(*file) for part in parts for file in part.files],
            unexpected=[WrittenFile(*file) for part in parts for file in part.unexpected],
            pending_rows=sum(part.pending_rows for part in parts),
            pending=merge(span for part in parts for span in part.pending),
            due=min((part.due for part in parts), default=END),
            warnings=dict(sum((Counter(part.warnings) for part in parts), Counter[str]())),
        )

    @property
    def paths(self) -> tuple[str, ...]:
        """The locations of the data files."""
        return tuple(file.path for file in self.files)


@dataclass(frozen=True, slots=True)
class Output:
    """The destination of a result.

    Attributes:
        scratch: A folder for temporary files that all nodes can reach.
        ranges: The event times to keep. Other rows come from incomplete inputs.
        cut: Rows that become available after this time are withheld.
        is_check: Whether the result is only for comparison. Rows without times are then dropped,
            because an aggregate of an input that was cut to nothing has none.
    """

    source: Source
    layout: FileLayout
    scratch: str
    ranges: Ranges | None
    cut: int
    is_check: bool = False

    def write(self, tables: Iterable[pa.Table]) -> WrittenRows:
        """Converts, validates and writes rows."""
        result, warnings = WrittenRows(), ConversionWarnings()
        typed_tables = (convert_rows(self.source, rows, warnings) for rows in tables if len(rows))
        result.files = self.layout.write(
            self._apply_rules(self._select(rows, result), result) for rows in typed_tables
        )
        result.warnings = dict(warnings.counts)
        return result

    def add_file(self, path: Path, *, has_final_types: bool) -> WrittenRows:
        """Adds a local file, and rewrites it only if necessary.

        A file with final types must have the layout's field ids, and only rows in the ranges.
        """
        with pq.ParquetFile(path) as file:
            row_count = file.metadata.num_rows
            if not (row_count and has_final_types and self._is_valid_as_written(file.metadata)):
                groups = map(file.read_row_group, range(file.num_row_groups))
                return self.write(rows.rename_columns(list(self.source.columns)) for rows in groups)
        return WrittenRows([self.layout.move_in(path, row_count)])

    def _is_valid_as_written(self, footer: pq.FileMetaData) -> bool:
        source = self.source
        if self.layout.buckets or getattr(source.expect, "rows", None):
            return False
        time_columns = {escape_name(n): n for n, dtype in source.columns.items() if "time" in dtype}
        for group in map(footer.row_group, range(footer.num_row_groups)):
            for column in map(group.column, range(group.num_columns)):
                if (name := time_columns.get(column.path_in_schema.partition(".")[0])) is None:
                    continue
                stats, limit = column.statistics, END - 1
                if name == source.available_at:
                    limit = self.cut
                if stats is None or not stats.has_min_max:
                    return False
                if stats.null_count and name in (source.event_time, source.available_at):
                    return False
                if stats.min_raw < START or stats.max_raw > limit:
                    return False
        return True

    def _select(self, rows: pa.Table, result: WrittenRows) -> pa.Table:
        rows = self._require_time(rows, self.source.event_time)
        if self.ranges is not None:
            rows = rows.filter(range_mask(micros(rows[self.source.event_time]), self.ranges))
        rows = self._require_time(rows, self.source.available_at)
        available_times = micros(rows[self.source.available_at])
        is_pending = available_times > self.cut
        if not is_pending.any():
            return rows
        days = sorted_distinct(micros(rows[self.source.event_time])[is_pending] // DAY).tolist()
        result.pending = merge([*result.pending, *((day * DAY, (day + 1) * DAY) for day in days)])
        result.pending_rows += int(is_pending.sum())
        result.due = min(result.due, int(available_times[is_pending].min()))
        return rows.filter(~is_pending)

    def _require_time(self, rows: pa.Table, column: str) -> pa.Table:
        if not rows[column].null_count:
            return rows
        if self.is_check:
            return rows.filter(rows[column].is_valid())
        (row,) = rows.filter(rows[column].is_null()).slice(0, 1).to_pylist()
        values = ", ".join(f"{n}={str(v)[:40]!r}" for n, v in row.items() if v is not None)
        raise BadInput(
            f"the result for {self.source.name!r} has a row whose {column} is null ({values})",
            "Give every row a time, or filter out such rows.",
        )

    def _apply_rules(self, rows: pa.Table, result: WrittenRows) -> pa.Table:
        if self.source.expect is None or not rows.num_rows:
            return rows
        reasons = self.source.unexpected({n: rows[n].combine_chunks() for n in rows.column_names})
        if not reasons:
            return rows
        if not self.is_check:
            layout = scratch_layout(self.scratch, self.source.columns | {VIOLATION_COLUMN: "str"})
            messages = pa.array(reasons.values())
            violations = rows.take(list(reasons)).append_column(VIOLATION_COLUMN, messages)
            result.unexpected += layout.write([violations])
        if self.source.keeps_unexpected:
            return rows
        return rows.take(np.delete(np.arange(rows.num_rows), list(reasons)))
