"""Removes the duplicates that would start to count once retention deletes their originals."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import (
    composite_ids,
    event_ids,
    on_time_events,
    typed_columns,
    valid_events,
)
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import Condition
from tondo.features.offline.tables.lake_events import LakeEvents

if TYPE_CHECKING:
    from tondo.features.offline.iceberg import IcebergLake


def remove_duplicates_of_expiring(lake: IcebergLake, source: Source, cutoff: int) -> int:
    """Removes the later copies of the events before ``cutoff`` (UTC µs), and counts them."""
    events, time = LakeEvents(lake, source.table), source.event_time
    snapshot, names = (
        events.latest(),
        [*dict.fromkeys([*source.id_columns, time, source.available_at])],
    )
    ids = event_ids(
        events.scan(snapshot, names, [Condition(time, "<", cutoff)]), source
    ).drop_null()
    if not len(ids):
        return 0

    def with_ids(ids: pa.Array, columns: Sequence[str], where: Sequence[Condition]) -> pa.Table:
        batches = events.pieces(snapshot, columns, where)
        return pa.concat_tables(
            each.filter(pc.is_in(event_ids(each, source), ids)) for each in batches
        )

    def identities(rows: pa.Table) -> pa.Array:
        return composite_ids([*typed_columns(rows, source, names).values()])

    is_kept, time_names = [Condition(time, ">=", cutoff)], [*names, *source.lateness_columns]
    if not len(survivors := on_time_events(with_ids(ids, time_names, is_kept), source)):
        return 0
    copies = with_ids(event_ids(survivors, source), source.deciding_columns(()), ())
    candidates = identities(survivors)
    duplicates = candidates.filter(
        pc.invert(pc.is_in(candidates, identities(valid_events(copies, source))))
    )
    return lake.remove(source.table, is_kept, lambda rows: pc.is_in(identities(rows), duplicates))
