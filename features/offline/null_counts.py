"""Per-column null counts for a table."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

import pyarrow as pa


@dataclass(slots=True)
class NullCounts:
    """A table's row count and per-column null counts.

    ``empty`` counts those in files that have no value at all in the column, and ``absent`` those in
    files that were written without it. Each count includes the next.
    """

    rows: int = 0
    nulls: Counter[str] = field(default_factory=Counter)
    empty: Counter[str] = field(default_factory=Counter)
    absent: Counter[str] = field(default_factory=Counter)

    def add_absent(self, column: str, rows: int) -> None:
        """Counts the rows of a file that does not have a column."""
        for counts in (self.nulls, self.empty, self.absent):
            counts[column] += rows

    def add_nulls(self, rows: pa.Table) -> None:
        """Counts the nulls in rows that had to be read."""
        self.nulls.update({name: rows[name].null_count for name in rows.column_names})
