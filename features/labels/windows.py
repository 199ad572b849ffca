"""Finds each row's window, and whether the source covers it."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.features.batch.join import spine_column
from tondo.features.batch.queries import to_int64_array
from tondo.features.definitions.labels import Label
from tondo.features.errors import BadInput
from tondo.features.labels.coverage import Coverage, are_midnights
from tondo.features.labels.plan import WINDOW_END
from tondo.features.labels.report import LabelReport
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.naming import did_you_mean


class RowWindows:
    """The windows of a batch of rows. Raises BadInput for a missing or mistyped column."""

    def __init__(self, label: Label, rows: pa.Table, time_column: str, coverage: Coverage) -> None:
        for name in (time_column, *label.row_columns):
            if name not in rows.column_names:
                hint = did_you_mean(name, rows.column_names, "columns")
                raise BadInput(f"the rows have no column {name!r}, which the label needs", hint)
        self._label, self._coverage = label, coverage
        self._keys = [spine_column(rows, name, dtype) for name, dtype in label.key_types.items()]
        self.times = spine_column(rows, time_column, "time")
        self._starts, self._ends = starts, ends = label.windows(to_int64_array(self.times))
        self.lengths = ends - starts
        self._has_key = np.logical_and.reduce(
            [np.asarray(column.is_valid()) for column in (self.times, *self._keys)]
        )
        until, start = coverage.until, coverage.start
        self._has_ended = self._has_key & (until is not None and ends <= until - label.wait_us)
        self._is_inside = self._has_ended & (start is None or starts >= start)
        self._longest_hole = coverage.longest_holes(starts, ends)
        self.is_mature = self._has_ended & coverage.has_events_for(starts, ends)

    def queries(self) -> pa.Table:
        """Returns the spine for a ``label_plan``. A null time makes the join skip a row."""
        ends = pa.array(self._ends, to_arrow("time"), mask=~self.is_mature)
        return pa.table({f"key_{i}": key for i, key in enumerate(self._keys)} | {WINDOW_END: ends})

    def completion_times(self) -> pa.Array:
        """Returns when each label is complete, or null for a row without a time."""
        is_null = np.asarray(self.times.is_null())
        return pa.array(self._ends + self._label.wait_us, to_arrow("time"), mask=is_null)

    def count(self, report: LabelReport) -> None:
        """Adds the rows to a report."""
        report.rows += len(self.times)
        report.without_key += int((~self._has_key).sum())
        report.immature += int((self._has_key & ~self._has_ended).sum())
        report.too_early += int((self._has_ended & ~self._is_inside).sum())
        report.in_hole += int((self._is_inside & ~self.is_mature).sum())
        report.mature += int(self.is_mature.sum())
        report.near_hole += int((self.is_mature & (self._longest_hole > 0)).sum())

    def check_clock_changes(self) -> None:
        """Raises BadInput if a change of the clocks would add a date to a window, or drop one."""
        if not self._coverage.has_local_dates:
            return
        label, zone = self._label, str(self._label.source.times)
        times = sorted_distinct(to_int64_array(self.times)[self.is_mature])
        local_windows = replace(label, zone=zone).windows(times)
        if are_midnights(times, zone) and not np.array_equal(local_windows, label.windows(times)):
            raise BadInput(
                f"{label.source.name} has dates in {zone}, so a label window that is measured in "
                "UTC would gain or lose a date, such as when the clocks change",
                f'Set zone="{zone}" on the label to count calendar days.',
            )
