"""Connections to the lake's catalog in SQLite or PostgreSQL."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from pyiceberg.catalog.sql import SqlCatalog
from sqlalchemy import event

from tondo.features.offline.iceberg.files import LakeIO, unwrap_database_error
from tondo.features.offline.lake_location import CATALOG_FILE, LakeLocation


class _Catalog(SqlCatalog):  # type: ignore[misc]
    def _init_catalog(self) -> None:
        # PyIceberg probes its tables with queries that it neither reads nor closes. In SQLite, such
        # a cursor blocks all writers until it is freed, which can take a garbage collection.
        with ExitStack() as cleanup:

            def close_later(connection: Any, cursor: Any, *details: Any) -> None:
                cleanup.callback(cursor.close)

            event.listen(self.engine, "after_cursor_execute", close_later)
            cleanup.callback(event.remove, self.engine, "after_cursor_execute", close_later)
            super()._init_catalog()


def open_catalog(location: LakeLocation) -> SqlCatalog:
    """Connects to the catalog and creates its tables if needed."""
    properties = {
        "uri": location.database or f"sqlite:///{location.folder}/{CATALOG_FILE}?timeout=30",
        "warehouse": location.tables,
        "py-io-impl": f"{LakeIO.__module__}.{LakeIO.__name__}",
        "pool_pre_ping": str(bool(location.database)),
    }
    try:
        catalog = _Catalog("tondo", **properties)
    except Exception as error:
        if unwrap_database_error(error) is None:
            raise
        catalog = _Catalog("tondo", **properties)  # another process was creating it
    if location.database:
        event.listen(catalog.engine, "checkout", _disable_prepared_statements)
    return catalog


def _disable_prepared_statements(connection: Any, *args: Any) -> None:
    """Disables prepared statements, because poolers share sessions between clients."""
    connection.prepare_threshold = None
