"""The interface through which a check recomputes a derived table before it is committed."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeVar

from tondo.features.definitions.sources import Source
from tondo.features.derived.ranges import TimeRange

__all__ = ["Recomputation", "RowFiles", "TimeRange"]
Result = TypeVar("Result")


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


class Recomputation(Protocol):
    """A computed result that has not been committed yet, with its pinned inputs.

    Attributes:
        source: The derived source, with its schema.
        now: The time of the run. No output row is available after it.
        ranges: The event times that the run computed, in whole days. None means all.
        inputs: The input rows that the run read, by the names that the code uses.
        output: The rows that the run computed.
    """

    source: Source
    now: int
    ranges: tuple[TimeRange, ...] | None
    inputs: Mapping[str, RowFiles]
    output: RowFiles

    def recompute(
        self,
        *,
        cut: int | None = None,
        ranges: Sequence[TimeRange] | None = None,
        lookback: int | None = None,
        shuffle: int | None = None,
    ) -> RowFiles:
        """Runs the code again, and returns its rows in files that last until the run ends.

        Args:
            cut: Read and return only the rows that were available at or before this time.
            ranges: Return only these event times, and read only inputs within ``lookback`` of
                them. None reads and returns all event times.
            lookback: Replaces the declared lookback (µs).
            shuffle: A seed for passing the input rows in another order.
        """
        ...

    def discard(self, rows: RowFiles) -> None:
        """Deletes the files of a recomputed result early."""
        ...

    def run(self, name: str, task: Callable[[], Result]) -> Result:
        """Runs Tondo code that reads rows: here, or as a Ray task if the run uses a cluster."""
        ...
