"""A consistency check on tables in memory."""

from __future__ import annotations

from collections.abc import Mapping

import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan
from tondo.features.online.consistency import (
    ConsistencyReport,
    LoggedRows,
    _skip_rejoin,
    check_in_chunks,
)
from tondo.features.online.recomputing.rejoined import RejoinFunction
from tondo.features.online.recomputing.served_events import ChunkReader


def check_consistency(
    plan: ServicePlan,
    sources: Mapping[str, pa.Table],
    logged_rows: LoggedRows,
    rejoin: RejoinFunction = _skip_rejoin,
) -> ConsistencyReport:
    """Compares served rows with values recomputed at their positions and at request time.

    ``sources`` maps source names to full tables with the hidden position columns. The tables must
    contain every event that a position includes.
    """

    def chunk_reader(table: pa.Table) -> ChunkReader:
        return lambda columns: [table.select(columns)]

    return check_in_chunks(
        plan, {name: chunk_reader(t) for name, t in sources.items()}, logged_rows, rejoin
    )
