"""Chooses and formats the periods of a backtest. Times are in UTC µs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

import numpy as np
import pyarrow as pa

from tondo.features.definitions.periods import Period, format_period
from tondo.features.definitions.schedule import Schedule
from tondo.features.durations import Duration
from tondo.features.errors import BadInput
from tondo.features.values.timestamps import format_timestamp
from tondo.training.backtest.results import BacktestRows
from tondo.training.package.arrays import Ints

DEFAULT_PERIODS, MAX_PERIODS = 12, 1_000


@dataclass(frozen=True, slots=True)
class Calendar:
    """The time between retrainings, the first one's date, and the end of the last period.

    ``every`` is a duration, or calendar months such as ``"1mo"``. With a ``zone``, days and months
    follow its clocks.
    """

    every: int | str
    start: int | None = None
    end: int | None = None
    zone: str | None = None

    def periods(self, labeled_until: int) -> list[tuple[int, int]]:
        """Returns [start, end) of each period. Raises BadInput for none, or too many.

        By default, they are the last twelve that end by ``labeled_until``. Their dates are on a
        fixed grid, so a later backtest can reuse the folds of this one.
        """
        start, end = self.start, self.end
        every = self.every if isinstance(self.every, str) else Duration(self.every)
        grid = Schedule(every, anchor=end if start is None else start, zone=self.zone)
        length = Period.of(every, zone=self.zone).longest
        if start is None:
            limit = labeled_until if end is None else end
            edges = grid.times(limit - (DEFAULT_PERIODS + 1) * length, limit).tolist()
            start, end = edges[-DEFAULT_PERIODS - 1], edges[-1]
        elif end is None:
            end = int(grid.times(labeled_until, labeled_until + length)[0])
        # Listing more than the maximum could take long.
        dates = grid.times(start, min(end - 1, start + MAX_PERIODS * length)).tolist()
        if not dates:
            raise BadInput(
                f"the backtest starts at {format_date(start)}, but the labeled rows end at "
                f"{format_date(labeled_until)}",
                "Choose an earlier --from, or omit it.",
            )
        if len(dates) > MAX_PERIODS:
            raise BadInput(
                f"retraining every {format_period(every)} gives more than the maximum of "
                f"{MAX_PERIODS:,} periods",
                "Choose a longer --every, or a later --from.",
            )
        return list(pairwise([*dates, end]))


def format_date(micros: int) -> str:
    """Formats a time for a message: to the second, or as a date if it is midnight."""
    return format_timestamp(micros - micros % 1_000_000).removesuffix("T00:00:00Z")


def read_times(rows: pa.Table, column: str) -> Ints:
    """Reads a timestamp column that has no nulls."""
    times = rows[column].cast(pa.timestamp("us", tz="UTC"), safe=False)
    return np.asarray(times.cast(pa.int64()).to_numpy())


def describe_rows(tables: Sequence[pa.Table], time_column: str) -> BacktestRows:
    """Counts rows and finds their time range, unless a custom step has removed their times."""
    count = sum(table.num_rows for table in tables)
    if not count or any(time_column not in table.column_names for table in tables):
        return {"rows": count, "first": None, "last": None}
    times = np.concatenate([read_times(table, time_column) for table in tables])
    first, last = format_timestamp(int(times.min())), format_timestamp(int(times.max()))
    return {"rows": count, "first": first, "last": last}
