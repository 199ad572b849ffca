"""Stores texts in the lake's catalog, where every node and every backup has them.

Each is a namespace whose properties are its parts, because a property's length is limited.
"""

from __future__ import annotations

from pyiceberg.catalog.sql import SqlCatalog
from sqlalchemy import text

_PART_LENGTH = 1_000
_ROWS = "FROM iceberg_namespace_properties WHERE catalog_name = :catalog AND namespace = :name"
_SELECT = text(f"SELECT property_value {_ROWS} ORDER BY property_key")
_DELETE = text(f"DELETE {_ROWS}")
_INSERT = text(
    "INSERT INTO iceberg_namespace_properties "
    "(catalog_name, namespace, property_key, property_value) VALUES (:catalog, :name, :key, :part)"
)


def read_document(catalog: SqlCatalog, name: str) -> str:
    """Returns a document, or an empty string if it does not exist."""
    with catalog.engine.connect() as connection:
        return "".join(connection.execute(_SELECT, _row_key(catalog, name)).scalars())


def write_document(catalog: SqlCatalog, name: str, content: str) -> None:
    """Creates or replaces a document in one transaction."""
    row_key = _row_key(catalog, name)
    parts = [
        row_key | {"key": f"{start:012}", "part": content[start : start + _PART_LENGTH]}
        for start in range(0, len(content) or 1, _PART_LENGTH)
    ]
    with catalog.engine.begin() as connection:
        if connection.dialect.name == "sqlite":  # or the former text would stay in free pages
            connection.exec_driver_sql("PRAGMA secure_delete = ON")
        connection.execute(_DELETE, row_key)
        connection.execute(_INSERT, parts)


def _row_key(catalog: SqlCatalog, name: str) -> dict[str, str]:
    # Under a catalog name of their own, Iceberg clients do not list them as namespaces.
    return {"catalog": f"{catalog.name}-documents", "name": name}
