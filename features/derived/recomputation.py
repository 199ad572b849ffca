"""The rows from which a check recomputes a derived table before it is committed."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from tondo.features.definitions.sources import Source
from tondo.features.values.time_ranges import TimeRange


@dataclass(frozen=True, slots=True)
class RowFiles:
    """Parquet files with rows of ``source``, whose schema is known.

    Attributes:
        ranges: If set, only the rows whose event time is in one of these ranges are selected.
        cut: If set, only the rows that were available at or before this time are selected.
    """

    source: Source
    paths: tuple[str, ...]
    ranges: tuple[TimeRange, ...] | None = None
    cut: int | None = None


@dataclass(frozen=True, slots=True)
class History:
    """The rows outside an incremental run.

    Attributes:
        inputs: All rows of the inputs, duplicates included.
        stored: The table's rows on the days that the run keeps and that can be recomputed.
        input_rows: The number of rows in the inputs that are in the lake.
        previous_input_rows: That number at the last run, which was at ``previous_time``.
    """

    inputs: Mapping[str, RowFiles]
    stored: RowFiles
    input_rows: int
    previous_input_rows: int
    previous_time: int
