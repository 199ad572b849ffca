"""Reads folders of ORC files, with the same partitions and snapshots as Parquet folders."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.features.offline.external.parquet import ParquetEvents
from tondo.features.offline.lake import Condition
from tondo.features.reading.table import TypedRows


class OrcEvents(ParquetEvents):
    """A folder of ORC files. Arrow does not expose their statistics, so only partitions prune."""

    _FORMAT = "ORC"
    _SUFFIXES = (".orc",)

    def _matching_row_groups(self, rows: TypedRows, where: Sequence[Condition]) -> None:
        return None

    def _recorded_null_counts(
        self, rows: TypedRows, columns: Sequence[str]
    ) -> dict[str, int | None]:
        return {}
