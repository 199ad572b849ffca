"""The databases that stores can use, for tests that also change them by hand."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import psycopg

from tondo.app.installation.postgres import PostgresSchema
from tondo.training.gallery.database import Database, DialectSql
from tondo.training.gallery.database_file import SqliteFile

NO_TABLES = DialectSql(sqlite="SELECT 1", postgres="SELECT 1")
"""A schema that creates nothing, for connecting without a store."""


def change(place: Database, statement: str) -> int:
    """Changes rows as somebody with access to the database can; returns their number."""
    if isinstance(place, SqliteFile):
        with closing(sqlite3.connect(place.path)) as file, file:
            triggers = file.execute("SELECT name FROM sqlite_master WHERE type = 'trigger'")
            for (name,) in triggers.fetchall():
                file.execute(f"DROP TRIGGER {name}")
            return file.execute(statement).rowcount
    assert isinstance(place, PostgresSchema)
    with psycopg.connect(place.url) as server:
        server.execute(f"SET search_path = {place.name}".encode())
        names = "SELECT tablename FROM pg_tables WHERE schemaname = current_schema()"
        for (name,) in server.execute(names).fetchall():
            server.execute(f"ALTER TABLE {name} DISABLE TRIGGER USER".encode())
        return server.execute(statement.encode()).rowcount
