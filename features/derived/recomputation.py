"""The interface through which a check recomputes a derived table before it is committed."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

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


class Recomputation(Protocol):
    """A computed result that has not been committed yet, with its pinned inputs.

    Attributes:
        source: The derived source, with its schema.
        now: The time of the run. No output row is available after it.
        ranges: The event times that the run computed, in whole days. None means all.
        inputs: The input rows that the run read, by the names that the code uses.
        output: The rows that the run computed.
        scratch: A folder for temporary files that all nodes can reach.
    """

    source: Source
    now: int
    ranges: tuple[TimeRange, ...] | None
    inputs: Mapping[str, RowFiles]
    output: RowFiles
    scratch: str

    def recompute(
        self,
        *,
        cut: int | None = None,
        ranges: Sequence[TimeRange] | None = None,
        lookback: int | None = None,
        shuffle: int | None = None,
        replacements: Mapping[str, RowFiles] | None = None,
    ) -> RowFiles:
        """Runs the code again, and returns its rows in files that last until the run ends.

        Args:
            cut: Read and return only the rows that were available at or before this time.
            ranges: Return only these event times, and read only inputs within ``lookback`` of
                them. None reads and returns all event times.
            lookback: Replaces the declared lookback (µs).
            shuffle: A seed for passing the input rows in another order.
            replacements: Rows to read instead of these inputs.
        """
        ...

    def discard(self, rows: RowFiles) -> None:
        """Deletes the files of a recomputed result early."""
        ...

    def run[Result](self, name: str, task: Callable[[], Result]) -> Result:
        """Runs Tondo code that reads rows: here, or as a Ray task if the run uses a cluster."""
        ...
