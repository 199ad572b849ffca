"""Connections to the lake's catalog in SQLite or PostgreSQL."""

from __future__ import annotations

import os
from contextlib import ExitStack
from functools import lru_cache
from typing import Any

from pyiceberg.catalog.sql import SqlCatalog
from sqlalchemy import event

from tondo.features.offline.iceberg.files import LakeIO, unwrap_database_error
from tondo.features.offline.tables.lake_location import CATALOG_FILE, LakeLocation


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
    if location.database:
        catalog = _server_catalog(location.database, location.tables, os.getpid())
        catalog.create_tables()  # the database may have been replaced by an empty one
        return catalog
    path = location.folder / CATALOG_FILE
    uri = f"sqlite:///{path}?timeout=30"
    if not path.exists() or not path.stat().st_size:
        return _connect(uri, location.tables, is_server=False)
    catalog = _file_catalog(uri, location.tables, path.stat().st_ino, os.getpid())
    catalog.engine.dispose()  # its connections may have cached pages from before a restore
    return catalog


@lru_cache(maxsize=4)
def _file_catalog(uri: str, warehouse: str, inode: int, pid: int) -> SqlCatalog:
    """Shares a file's catalog within a process, since one command opens the lake many times.

    A new one would probe its tables and compile every statement again.
    """
    return _connect(uri, warehouse, is_server=False)


@lru_cache(maxsize=4)
def _server_catalog(uri: str, warehouse: str, pid: int) -> SqlCatalog:
    """Shares a pool within a process. An abandoned one stays open until a garbage collection."""
    catalog = _connect(uri, warehouse, is_server=True)
    event.listen(catalog.engine, "checkout", _disable_prepared_statements)
    return catalog


def _connect(uri: str, warehouse: str, *, is_server: bool) -> SqlCatalog:
    properties = {
        "uri": uri,
        "warehouse": warehouse,
        "py-io-impl": f"{LakeIO.__module__}.{LakeIO.__name__}",
        "pool_pre_ping": str(is_server),
    }
    try:
        return _Catalog("tondo", **properties)
    except Exception as error:
        if unwrap_database_error(error) is None:
            raise
        return _Catalog("tondo", **properties)  # another process was creating it


def _disable_prepared_statements(connection: Any, *args: Any) -> None:
    """Disables prepared statements, because poolers share sessions between clients."""
    connection.prepare_threshold = None
