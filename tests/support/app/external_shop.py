"""The project of ``derived_shop``, with its order lines in a Delta table."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pyarrow as pa
from deltalake import write_deltalake

from tests.support.app.derived_shop import DerivedShop, order_lines

_BY_STORE = """by_store = f.FeatureView(
    "by_store", entity=store, source=lines, features={"revenue": f.sum(f.col("price"))}
)
checkout ="""


class ExternalShop(DerivedShop):
    """Adds the view ``by_store``. With ``has_stream``, the lines also have a stream."""

    def __init__(self, folder: Path, has_stream: bool = False, **resources: str) -> None:
        self.table = folder / "lines"
        write_deltalake(self.table, pa.Table.from_pylist(order_lines(range(1))).slice(0, 0))
        place = f'at=f.Delta("{self.table}")' + ', stream="lines"' * has_stream
        edits = ('table="lake.lines"', place), ("checkout =", _BY_STORE)
        super().__init__(folder, *edits, **resources)

    def load(self, days: range) -> None:
        """Appends the lines of these days to the table."""
        self.append(order_lines(days))

    def append(self, lines: list[dict[str, Any]]) -> None:
        """Appends lines to the table."""
        self.lines += lines
        write_deltalake(self.table, pa.Table.from_pylist(lines), mode="append")

    def served_revenue(self) -> dict[str, Any]:
        """Returns the online values of ``by_store``."""
        reads = {name: self.store.get("by_store:*", {"store_id": name}) for name in ("s0", "s1")}
        return {name: read["values"]["by_store__revenue"] for name, read in reads.items()}
