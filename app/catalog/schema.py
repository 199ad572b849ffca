"""The catalog's DDL and dialect-specific SQL expressions for SQLite and PostgreSQL."""

from __future__ import annotations

from tondo.training.gallery.database import DialectSql

_SQLITE_SCHEMA = """
CREATE TABLE IF NOT EXISTS resources (
    kind TEXT, name TEXT, generation INTEGER, version INTEGER, created INTEGER, updated INTEGER,
    resource BLOB, status BLOB, PRIMARY KEY (kind, name)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS events (
    position INTEGER PRIMARY KEY AUTOINCREMENT, at INTEGER, kind TEXT, name TEXT, action TEXT,
    actor TEXT, generation INTEGER, data BLOB, previous TEXT, hash TEXT);
CREATE INDEX IF NOT EXISTS events_of ON events (kind, name, position);
CREATE INDEX IF NOT EXISTS by_age ON resources (kind, created);
"""

# COLLATE "C" sorts text by its bytes, as SQLite does. Unlike a sequence, next_number and
# keep_number also track positions that are inserted explicitly, and roll back with the transaction.
_POSTGRES_SCHEMA = """
CREATE TABLE IF NOT EXISTS resources (
    kind TEXT COLLATE "C", name TEXT COLLATE "C", generation BIGINT, version BIGINT,
    created BIGINT, updated BIGINT, resource BYTEA, status BYTEA, PRIMARY KEY (kind, name));
CREATE TABLE IF NOT EXISTS events (
    position BIGINT PRIMARY KEY DEFAULT next_number('events'), at BIGINT, kind TEXT COLLATE "C",
    name TEXT COLLATE "C", action TEXT COLLATE "C", actor TEXT COLLATE "C", generation BIGINT,
    data BYTEA, previous TEXT COLLATE "C", hash TEXT COLLATE "C");
CREATE OR REPLACE TRIGGER events_numbered AFTER INSERT ON events
    FOR EACH ROW EXECUTE FUNCTION keep_number('position');
CREATE INDEX IF NOT EXISTS events_of ON events (kind, name, position);
CREATE INDEX IF NOT EXISTS by_age ON resources (kind, created);
"""

SCHEMA = DialectSql(sqlite=_SQLITE_SCHEMA, postgres=_POSTGRES_SCHEMA)
"""Idempotent DDL that creates the catalog's tables and indexes."""

STATUS_PHASE_SQL = DialectSql(
    sqlite="json_extract(CAST(status AS TEXT), '$.phase')",
    postgres="convert_from(status, 'UTF8')::json ->> 'phase'",
)
"""SQL expression that extracts the phase from ``resources.status``."""

RESOURCE_BYTES_SQL = DialectSql(sqlite="CAST(resource AS BLOB)", postgres="resource")
"""``resources.resource`` as bytes. In SQLite, a manual edit can leave text in a BLOB column."""
