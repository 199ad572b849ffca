"""Lists the tables of earlier definitions that are derived for the model versions in use."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from tondo.app.catalog.view_versions import ActiveDefinitions
from tondo.app.installation.stores.offline import OfflineStores
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import joined_views
from tondo.features.derived.side_tables import empty_derived_table, in_side_table
from tondo.features.lineage.columns import columns_read, provides
from tondo.features.offline.tables.derived_state import read_state
from tondo.features.values.naming import declared_table


def kept_tables(definitions: ActiveDefinitions) -> dict[str, Source]:
    """Returns the definitions that no applied source provides, by table and upstream first."""
    applied = {source.table: source for source in definitions.library.sources()}
    views = (
        v for each in definitions.kept for v in (each, *(j.view for j in joined_views(each.source)))
    )
    tables: dict[str, Source] = {}
    for view in views:
        for source in _needed_tables(view.source, view.columns_read(), applied):
            other = tables.get(source.table)  # SELECT * keeps its digest when it gains columns
            if other is None or len(other.columns) < len(source.columns):
                tables[source.table] = source
    return tables


def release_side_tables(platform: OfflineStores, source: Source, needed: Collection[str]) -> None:
    """Empties a source's other side tables. Their files go when their snapshots expire."""
    lake = platform.lake()
    for table in set(lake.tables()).difference(needed, [source.table]):
        if declared_table(table) == source.table and read_state(lake, table):
            empty_derived_table(lake, table)


def _needed_tables(
    source: Source, columns: Collection[str], applied: Mapping[str, Source]
) -> Iterator[Source]:
    successor = applied.get(source.table)
    if source.derived is None or (
        successor and successor.derived and provides(successor, source, columns)
    ):
        return
    for alias, names in columns_read(source).items():
        yield from _needed_tables(source.inputs[alias], names, applied)
    yield in_side_table(source)
