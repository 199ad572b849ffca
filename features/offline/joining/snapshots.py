"""Finds the tables that a plan reads, and chooses and pins their snapshots."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager

from tondo.features.definitions.joined import sources_by_table
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.lake import Lake
from tondo.features.offline.stored_events import open_stored_table
from tondo.features.offline.tables.lake_events import DerivedEvents
from tondo.features.values.naming import is_lake_table


def columns_by_source(plan: ServicePlan) -> dict[str, tuple[Source, list[str]]]:
    """Maps each source name to the source and the columns that the plan's views need."""
    source_columns: dict[str, tuple[Source, list[str]]] = {}
    for view in plan.views:
        source = view.view.source
        _, columns = source_columns.setdefault(source.name, (source, []))
        columns += [name for name in view.source_columns if name not in columns]
    return source_columns


def resolve_snapshots(
    plan: ServicePlan, lake: Lake, snapshots: Mapping[str, int] | None = None
) -> dict[str, int]:
    """Resolves the snapshot to read for each table, defaulting to the latest (0 if empty).

    Raises NotFound for a missing table, with a hint to ingest it.
    """
    sources = sources_by_table(columns_by_source(plan))
    if snapshots is not None:
        for table, source in sources.items():
            if source.derived is not None:
                DerivedEvents(lake, source).check(snapshots[table])
        return {table: snapshots[table] for table in sources}
    return {table: open_stored_table(source, lake).latest() for table, source in sources.items()}


def snapshots_as_of(plan: ServicePlan, lake: Lake, timestamp: int) -> dict[str, int]:
    """Returns each table's snapshot at ``timestamp`` (UTC µs), or 0 if it had none yet.

    Raises NotFound for a missing table or a snapshot that was removed.
    """
    sources = sources_by_table(columns_by_source(plan))
    return {
        table: open_stored_table(source, lake).as_of(timestamp) for table, source in sources.items()
    }


@contextmanager
def pin_snapshots(lake: Lake, snapshots: Mapping[str, int]) -> Iterator[None]:
    """Prevents the given snapshots from expiring while the context is open."""
    with ExitStack() as stack:
        for table, snapshot in snapshots.items():
            if is_lake_table(table):
                stack.enter_context(lake.reading(table, snapshot))
        yield
