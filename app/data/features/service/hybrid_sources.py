"""Guards and maintains the lake tables that have only the streamed events of a hybrid source."""

from __future__ import annotations

from contextlib import suppress

from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.features.definitions.sources import Source
from tondo.features.durations import FOREVER
from tondo.features.online.view_ids import view_id


def find_hybrid_source(platform: MetadataStores, table: str) -> Source | None:
    """Returns the applied hybrid source whose streamed events a table has, if any."""
    with platform.catalog() as catalog:
        definitions = [each.definition for each in catalog.resources("Source")]
    sources = (each for each in definitions if isinstance(each, Source))
    return next((each for each in sources if each.is_hybrid and each.table == table), None)


def check_table_is_whole(platform: MetadataStores, table: str, hint: str) -> None:
    """Raises BadInput if reading a table by its name would miss an external table's rows."""
    if source := find_hybrid_source(platform, table):
        raise BadInput(
            f"table {table} has only the recently streamed events of source {source.name!r}", hint
        )


def expire_streamed_events(platform: Platform, source: Source) -> int:
    """Deletes the events that no online version needs, and returns their number."""
    from tondo.features.offline.hybrid.boundary import read_boundary
    from tondo.features.offline.hybrid.expiry import expire_replaced_events

    lake, oldest = platform.lake(), FOREVER
    if platform.has_online_store:
        store, definitions = platform.online(), platform.active_definitions()
        all_views = (*definitions.library.views(), *definitions.retained_views())
        views = (each for each in all_views if each.source.table == source.table)
        for version in (each for view in views for each in store.versions(view_id(view))[:1]):
            with suppress(NotFound):
                oldest = min(oldest, read_boundary(lake, source, version.snapshot).time)
    return expire_replaced_events(source, lake, oldest)
