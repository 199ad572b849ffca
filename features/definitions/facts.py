"""Facts: rows without a time, such as a table of customers, that hold until others replace them."""

from __future__ import annotations

from collections.abc import Mapping

import pyarrow as pa

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation

HELD_SINCE, ARRIVED = "__held_since", "__arrived_at"
"""The columns that Tondo adds: from when a row counts, and when it came, which is just after."""
ALWAYS = -8_520_336_000_000_000
"""From when the first load counts, in µs: 1700 in UTC, before which some tools know no time."""
_LASTING = ("first", "last")


def with_times(rows: pa.Table, since: int, now: int) -> pa.Table:
    """The rows with the columns that Tondo adds; both times are in µs."""
    for name, time in ((HELD_SINCE, since), (ARRIVED, now + 1)):
        column = pa.repeat(pa.scalar(time, pa.timestamp("us", tz="UTC")), rows.num_rows)
        rows = rows.set_column(rows.column_names.index(name), name, column)
    return rows


def check_lasting(
    view: str, source: str, aggregations: Mapping[str, Aggregation], ttl: int | None
) -> None:
    """Raises DefinitionError for aggregations that need to know when something happened."""
    what = f"has no event_time=, so its rows are facts that hold until they change, and {view}"
    hint = f"Name the time of the rows with event_time= in {source!r}, or use last()."
    for name, aggregation in aggregations.items():
        if aggregation.window is not None or aggregation.kind not in _LASTING:
            raise DefinitionError(f"source {source!r} {what}:{name} counts events", hint)
    if ttl is not None:
        raise DefinitionError(f"source {source!r} {what} has ttl=", "Leave out ttl=.")
