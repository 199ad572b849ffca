"""The registry's schema in SQLite and PostgreSQL, and the expressions that differ between them."""

from __future__ import annotations

from tondo.training.gallery.database import DialectSql, SqlConnection

_SQLITE_TABLES = """
CREATE TABLE IF NOT EXISTS versions (
    family TEXT NOT NULL, version INTEGER NOT NULL, digest TEXT NOT NULL, run TEXT NOT NULL,
    created_at INTEGER NOT NULL, content BLOB NOT NULL, PRIMARY KEY (family, version));
CREATE UNIQUE INDEX IF NOT EXISTS versions_by_run ON versions (family, run) WHERE run != '';
CREATE TABLE IF NOT EXISTS aliases (
    family TEXT NOT NULL, alias TEXT NOT NULL, version INTEGER NOT NULL,
    PRIMARY KEY (family, alias));
CREATE TABLE IF NOT EXISTS alias_moves (
    position INTEGER PRIMARY KEY, family TEXT NOT NULL, alias TEXT NOT NULL, target INTEGER,
    previous INTEGER, at INTEGER NOT NULL, actor TEXT NOT NULL, reason TEXT NOT NULL);
CREATE INDEX IF NOT EXISTS alias_moves_by_family ON alias_moves (family, alias, at);
CREATE TABLE IF NOT EXISTS audit (
    position INTEGER PRIMARY KEY, at INTEGER NOT NULL, actor TEXT NOT NULL, action TEXT NOT NULL,
    subject TEXT NOT NULL, data BLOB NOT NULL, previous TEXT NOT NULL, hash TEXT NOT NULL);
"""
_SQLITE_TRIGGER = (
    "CREATE TRIGGER IF NOT EXISTS {name} BEFORE {operation} ON {table} "
    "BEGIN SELECT RAISE(ABORT, '{table} is append-only'); END;"
)
_SQLITE_FORMAT_2 = (
    """CREATE TABLE {schema}.labels (
    family TEXT NOT NULL, version INTEGER NOT NULL, name TEXT NOT NULL, value TEXT NOT NULL,
    PRIMARY KEY (family, version, name)) WITHOUT ROWID""",
    """CREATE TABLE {schema}.pruned (
    family TEXT NOT NULL, version INTEGER NOT NULL, at INTEGER NOT NULL,
    PRIMARY KEY (family, version)) WITHOUT ROWID""",
    """CREATE TABLE {schema}.entries (
    id INTEGER PRIMARY KEY, family TEXT NOT NULL, version INTEGER NOT NULL,
    UNIQUE (family, version))""",
    """CREATE TABLE {schema}.facts (
    name TEXT NOT NULL, value NOT NULL, id INTEGER NOT NULL,
    PRIMARY KEY (name, value, id)) WITHOUT ROWID""",
    "CREATE INDEX {schema}.facts_by_version ON facts (id, name, value)",
)

# COLLATE "C" sorts text by its bytes, as SQLite does.
_POSTGRES_TABLES = """
CREATE TABLE IF NOT EXISTS versions (
    family TEXT COLLATE "C" NOT NULL, version BIGINT NOT NULL, digest TEXT COLLATE "C" NOT NULL,
    run TEXT COLLATE "C" NOT NULL, created_at BIGINT NOT NULL, content BYTEA NOT NULL,
    PRIMARY KEY (family, version));
CREATE UNIQUE INDEX IF NOT EXISTS versions_by_run ON versions (family, run) WHERE run != '';
CREATE TABLE IF NOT EXISTS aliases (
    family TEXT COLLATE "C" NOT NULL, alias TEXT COLLATE "C" NOT NULL, version BIGINT NOT NULL,
    PRIMARY KEY (family, alias));
CREATE TABLE IF NOT EXISTS alias_moves (
    position BIGINT PRIMARY KEY, family TEXT COLLATE "C" NOT NULL, alias TEXT COLLATE "C" NOT NULL,
    target BIGINT, previous BIGINT, at BIGINT NOT NULL, actor TEXT COLLATE "C" NOT NULL,
    reason TEXT COLLATE "C" NOT NULL);
CREATE INDEX IF NOT EXISTS alias_moves_by_family ON alias_moves (family, alias, at);
CREATE TABLE IF NOT EXISTS audit (
    position BIGINT PRIMARY KEY, at BIGINT NOT NULL, actor TEXT COLLATE "C" NOT NULL,
    action TEXT COLLATE "C" NOT NULL, subject TEXT COLLATE "C" NOT NULL, data BYTEA NOT NULL,
    previous TEXT COLLATE "C" NOT NULL, hash TEXT COLLATE "C" NOT NULL);
"""
_POSTGRES_TRIGGER = (
    "CREATE OR REPLACE TRIGGER {name} BEFORE {operation} ON {table} "
    "FOR EACH ROW EXECUTE FUNCTION refuse('{table} is append-only');"
)
_POSTGRES_FORMAT_2 = (
    """CREATE TABLE labels (
    family TEXT COLLATE "C" NOT NULL, version BIGINT NOT NULL, name TEXT COLLATE "C" NOT NULL,
    value TEXT COLLATE "C" NOT NULL, PRIMARY KEY (family, version, name))""",
    """CREATE TABLE pruned (
    family TEXT COLLATE "C" NOT NULL, version BIGINT NOT NULL, at BIGINT NOT NULL,
    PRIMARY KEY (family, version))""",
    """CREATE TABLE entries (
    id BIGINT PRIMARY KEY, family TEXT COLLATE "C" NOT NULL, version BIGINT NOT NULL,
    UNIQUE (family, version))""",
    # A column cannot mix numbers and text, so likely() encodes both as sortable text.
    """CREATE TABLE facts (
    name TEXT COLLATE "C" NOT NULL, value TEXT COLLATE "C" NOT NULL, id BIGINT NOT NULL,
    PRIMARY KEY (name, value, id))""",
    "CREATE INDEX facts_by_version ON facts (id, name, value)",
)

# Older registries have these tables, which only duplicate data in versions.content.
_DROP_UNUSED_TABLES = "DROP TABLE IF EXISTS metrics; DROP TABLE IF EXISTS lineage;"


def _append_only_triggers(template: str) -> str:
    return "".join(
        template.format(name=f"{table}_no_{operation.lower()}", operation=operation, table=table)
        for table in ("versions", "alias_moves", "audit")
        for operation in ("UPDATE", "DELETE")
    )


SCHEMA = DialectSql(
    sqlite=_SQLITE_TABLES + _append_only_triggers(_SQLITE_TRIGGER) + _DROP_UNUSED_TABLES,
    postgres=_POSTGRES_TABLES + _append_only_triggers(_POSTGRES_TRIGGER) + _DROP_UNUSED_TABLES,
)
"""Creates any missing tables, indexes and triggers of format 1."""

CONTENT_BYTES_SQL = DialectSql(sqlite="CAST(content AS BLOB)", postgres="content")
"""``versions.content`` as bytes. In SQLite, a manual edit can leave text in a BLOB column."""


def create_format_2_tables(db: SqlConnection, *, read_only: bool = False) -> None:
    """Creates the tables that format 2 adds: labels, pruned versions and the search index.

    A ``read_only`` SQLite connection gets temporary tables. PostgreSQL readers never need them,
    because the transaction that creates a registry there also upgrades it.
    """
    if db.dialect == "postgres":
        for statement in _POSTGRES_FORMAT_2:
            db.execute(statement)
    else:
        for template in _SQLITE_FORMAT_2:
            db.execute(template.format(schema="temp" if read_only else "main"))
