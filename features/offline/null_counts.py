"""Per-column null counts for a table."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

import pyarrow as pa


@dataclass(slots=True)
class NullCounts:
    """A table's row count and per-column null counts.

    ``nulls`` counts all nulls. ``empty`` counts only nulls in files where the column is entirely
    null or missing. ``absent`` counts only nulls in files where the column is missing.
    """

    rows: int = 0
    nulls: Counter[str] = field(default_factory=Counter)
    empty: Counter[str] = field(default_factory=Counter)
    absent: Counter[str] = field(default_factory=Counter)

    def add_absent(self, column: str, row_count: int) -> None:
        """Records ``row_count`` nulls for a column that is missing from a file."""
        for counts in (self.nulls, self.empty, self.absent):
            counts[column] += row_count

    def add_nulls(self, rows: pa.Table) -> None:
        """Adds a batch's per-column null counts."""
        self.nulls.update({name: rows[name].null_count for name in rows.column_names})
