"""A SQLite search index over the feature catalog.

The index is updated incrementally, so commands do not have to load every definition. It is safe to
delete the file, because the next command rebuilds it.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

import orjson

from tondo.app.catalog.resources import Resource
from tondo.app.data.discovery.policy.words import SearchQuery, split_words
from tondo.app.data.discovery.results import ListedFeature
from tondo.app.data.discovery.service.lineage import derivation_edges, lineage_edges
from tondo.app.data.discovery.service.rows import UNKNOWN_DTYPE, feature_listing_rows
from tondo.app.errors import Unavailable
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, RequestView

_SCHEMA_VERSION = 2
_SCHEMA = """
CREATE TABLE resources (address TEXT PRIMARY KEY, stamp TEXT) WITHOUT ROWID;
CREATE TABLE features (
    id INTEGER PRIMARY KEY, address TEXT, entity TEXT, source TEXT, owner TEXT, tags TEXT,
    deprecated INTEGER, name TEXT, labels TEXT, about TEXT, made_of TEXT, everything TEXT);
CREATE INDEX features_of ON features (address);
CREATE TABLE rows (id INTEGER PRIMARY KEY, address TEXT, row BLOB);
CREATE INDEX rows_of ON rows (address);
CREATE TABLE words (address TEXT, word TEXT, PRIMARY KEY (word, address)) WITHOUT ROWID;
CREATE INDEX words_of ON words (address);
CREATE TABLE reads (address TEXT, reader TEXT, read TEXT);
CREATE INDEX reads_of ON reads (address);
CREATE INDEX readers ON reads (read, reader);
CREATE INDEX reading ON reads (reader, read);
CREATE TABLE revision (catalog TEXT);
"""
_TABLES = ("resources", "features", "rows", "words", "reads")

ResourceStamps = Mapping[str, str]
"""Maps each resource address to a version stamp that changes when the resource does."""
ResourceLoader = Callable[[Collection[str]], tuple[Sequence[Resource], Library]]
"""Loads resources by address, along with a library that includes their dependencies."""


@dataclass(frozen=True, slots=True)
class FeatureFilters:
    """Filters for features; None matches everything."""

    owner: str | None = None
    tag: str | None = None
    entity: str | None = None
    source: str | None = None
    deprecated: bool | None = None

    def chosen(self) -> dict[str, Any]:
        """Returns the filters that are not None, keyed by name."""
        values = {field.name: getattr(self, field.name) for field in fields(self)}
        return {name: value for name, value in values.items() if value is not None}


@dataclass(frozen=True, slots=True)
class FeaturePage:
    """A page of matching rows, and the total number of matches."""

    rows: list[ListedFeature]
    total: int


class FeatureIndex:
    """An index of a catalog's features that supports keyword search and lineage queries."""

    def __init__(self, path: Path | None) -> None:
        self._db = _open_database(path)

    def close(self) -> None:
        """Closes the database connection."""
        self._db.close()

    def revision(self) -> str:
        """Returns the catalog revision that is fully indexed, or an empty string."""
        row = self._db.execute("SELECT catalog FROM revision").fetchone()
        return row[0] if row else ""

    def refresh(
        self, stamps: ResourceStamps, load_resources: ResourceLoader, revision: str = ""
    ) -> int:
        """Reindexes added, changed and deleted resources, and returns their count."""
        changed_count = self._reindex_changes(stamps, load_resources)
        incomplete_row = self._db.execute(
            "SELECT 1 FROM resources WHERE stamp = '' LIMIT 1"
        ).fetchone()
        with self._transaction():
            self._db.execute("DELETE FROM revision")
            self._db.execute(
                "INSERT INTO revision VALUES (?)", ("" if incomplete_row else revision,)
            )
        return changed_count

    def _reindex_changes(self, stamps: ResourceStamps, load_resources: ResourceLoader) -> int:
        if not self._changed_addresses(stamps):
            return 0
        with self._transaction():
            changed_addresses = self._changed_addresses(stamps)
            for table in _TABLES:
                query = f"DELETE FROM {table} WHERE address = ?"
                self._db.executemany(query, [(address,) for address in changed_addresses])
            existing_addresses = [address for address in changed_addresses if address in stamps]
            if existing_addresses:
                resources, library = load_resources(existing_addresses)
                for resource in resources:
                    self._index_resource(resource, stamps[resource.address], library)
        return len(changed_addresses)

    def fetch_page(
        self,
        filters: FeatureFilters,
        limit: int | None = None,
        offset: int = 0,
        search: SearchQuery | None = None,
    ) -> FeaturePage:
        """Returns a page of matching features, best match first.

        Without a search, features are listed by view in definition order, with request views last.
        """
        values = filters.chosen()
        conditions = [f"{name} = :{name}" for name in values if name != "tag"]
        if "tag" in values:
            conditions.append("instr(char(10) || tags || char(10), char(10) || :tag || char(10))")
        order = "address, id"
        if search is not None:
            conditions.append(search.condition())
            values, order = {**values, **search.values()}, search.order()
        values |= {"limit": -1 if limit is None else limit, "offset": offset}
        where = " AND ".join(["1", *conditions])
        id_query = f"SELECT id FROM features WHERE {where} ORDER BY {order}"
        query = f"SELECT row FROM ({id_query} LIMIT :limit OFFSET :offset) JOIN rows USING (id)"
        # Parsing all rows as one JSON array takes a third of the time.
        rows = orjson.loads(b"[%s]" % b",".join(row for (row,) in self._db.execute(query, values)))
        if limit is None and not offset:
            return FeaturePage(rows, len(rows))
        count = f"SELECT count(*) FROM features WHERE {where}"
        return FeaturePage(rows, self._db.execute(count, values).fetchone()[0])

    def spelling_candidates(self, length: int) -> list[str]:
        """Returns the indexed words whose length is within two characters of ``length``."""
        query = "SELECT DISTINCT word FROM words WHERE length(word) BETWEEN ? AND ?"
        return [word for (word,) in self._db.execute(query, (length - 2, length + 2))]

    def contains_word(self, word: str) -> bool:
        """Checks whether ``word`` is a substring of any indexed word."""
        query = "SELECT 1 FROM words WHERE instr(word, ?) LIMIT 1"
        return self._db.execute(query, (word,)).fetchone() is not None

    def distinct_values(self, filter_name: str) -> list[str]:
        """Returns the distinct values of a filter field: owner, tag, entity or source."""
        column = "tags" if filter_name == "tag" else filter_name
        rows = self._db.execute(f"SELECT DISTINCT {column} FROM features")
        # Tags are stored one per line.
        return sorted({value for (text,) in rows for value in text.split("\n")} - {""})

    def has_resource(self, address: str) -> bool:
        """Checks whether a resource is in the index."""
        query = "SELECT 1 FROM resources WHERE address = ?"
        return self._db.execute(query, (address,)).fetchone() is not None

    def addresses(self) -> list[str]:
        """Returns the ``Kind/name`` addresses of all indexed resources."""
        return [address for (address,) in self._db.execute("SELECT address FROM resources")]

    def downstream_nodes(self, node: str) -> list[str]:
        """Returns all lineage nodes downstream of a node, sorted."""
        return self._traverse(node, "reader", "read")

    def upstream_nodes(self, node: str) -> list[str]:
        """Returns all lineage nodes upstream of a node, sorted."""
        return self._traverse(node, "read", "reader")

    def edges_between(self, nodes: Collection[str]) -> list[tuple[str, str]]:
        """Returns the direct (reader, input) edges between the nodes, sorted."""
        query = """
            SELECT DISTINCT reader, read FROM reads
            WHERE reader IN (SELECT value FROM json_each(:things))
                AND read IN (SELECT value FROM json_each(:things))
            ORDER BY reader, read"""
        return list(self._db.execute(query, {"things": orjson.dumps(sorted(nodes)).decode()}))

    def _traverse(self, node: str, to_column: str, from_column: str) -> list[str]:
        query = f"""
            WITH RECURSIVE found (thing) AS (
                SELECT :thing UNION
                SELECT {to_column} FROM reads JOIN found ON {from_column} = found.thing)
            SELECT thing FROM found WHERE thing != :thing ORDER BY thing"""
        return [related_node for (related_node,) in self._db.execute(query, {"thing": node})]

    def _changed_addresses(self, stamps: ResourceStamps) -> list[str]:
        """Returns the addresses of added, deleted and modified resources.

        If anything changed, all request views are included too.
        """
        indexed_stamps = dict(self._db.execute("SELECT address, stamp FROM resources"))
        addresses = [
            a for a in {**indexed_stamps, **stamps} if indexed_stamps.get(a) != stamps.get(a)
        ]
        if not addresses:
            return []
        return sorted({*addresses, *(a for a in stamps if a.startswith("RequestView/"))})

    def _index_resource(self, resource: Resource, stamp: str, library: Library) -> None:
        address, definition = resource.address, resource.definition
        rows: list[ListedFeature] = []
        if isinstance(definition, FeatureView | RequestView):
            rows = feature_listing_rows(library, library.any_view(definition.name))
        # If a view's types are still unknown, an empty stamp makes the next refresh retry it.
        has_types = all(row["dtype"] != UNKNOWN_DTYPE for row in rows)
        lineage, input_names = lineage_edges(resource), list[str]()
        source = definition.source if isinstance(definition, FeatureView) else definition
        if isinstance(source, Source) and source.derived is not None:
            input_names = [each.name for each in upstream_sources(source)]
            if source is definition:
                lineage += derivation_edges(library.source(source.name))
                # Inferred columns can change without a change in the catalog.
                has_types = all(each.schema for each in (source, *source.inputs.values()))
        self._db.execute(
            "INSERT INTO resources VALUES (?, ?)", (address, stamp if has_types else "")
        )
        for row in rows:
            search_fields, tags = _search_fields(row, input_names), "\n".join(row["tags"])
            filter_values = (
                row["entity"],
                row["source"],
                row["owner"],
                tags,
                bool(row["deprecated"]),
            )
            cursor = self._db.execute(
                _INSERT_FEATURE_SQL,
                (address, *filter_values, *search_fields, "\n".join(search_fields)),
            )
            row_values = (cursor.lastrowid, address, orjson.dumps(row))
            self._db.execute("INSERT INTO rows VALUES (?, ?, ?)", row_values)
        words = {word for row in rows for word in split_words(*_search_fields(row, input_names))}
        self._db.executemany("INSERT INTO words VALUES (?, ?)", [(address, w) for w in words])
        edges = [(address, *edge) for edge in lineage]
        self._db.executemany("INSERT INTO reads VALUES (?, ?, ?)", edges)

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        try:
            self._db.execute("BEGIN IMMEDIATE")
            yield
            self._db.execute("COMMIT")
        except sqlite3.Error as error:
            raise _index_error(error) from error
        finally:
            if self._db.in_transaction:
                self._db.execute("ROLLBACK")


_INSERT_FEATURE_SQL = f"INSERT INTO features VALUES (NULL{', ?' * 11})"


def _search_fields(row: ListedFeature, input_names: Sequence[str]) -> tuple[str, str, str, str]:
    """Returns a feature's searchable fields: name, tags, description and definition."""
    metadata = (row["description"], row["owner"], row["entity"], row["source"], row["deprecated"])
    field_values = (
        row["ref"],
        *map(" ".join, (row["tags"], metadata, (row["expression"], *row["columns"], *input_names))),
    )
    name, labels, description, definition = (text.lower() for text in field_values)
    return name, labels, description, definition


def _open_database(path: Path | None) -> sqlite3.Connection:
    """Opens the index database, and recreates its tables if the schema version differs."""
    try:
        db = sqlite3.connect(path or ":memory:", isolation_level=None, timeout=60)
        db.execute(f"PRAGMA mmap_size = {1 << 30}")
        (version,) = db.execute("PRAGMA user_version").fetchone()
        if version == _SCHEMA_VERSION:
            return db
        db.execute("PRAGMA journal_mode = WAL")
        db.execute("BEGIN IMMEDIATE")
        if db.execute("PRAGMA user_version").fetchone() != (_SCHEMA_VERSION,):
            for table in (*_TABLES, "revision"):
                db.execute(f"DROP TABLE IF EXISTS {table}")
            for statement in _SCHEMA.split(";"):
                db.execute(statement)
            db.execute(f"PRAGMA user_version = {_SCHEMA_VERSION}")
        db.execute("COMMIT")
    except sqlite3.Error as error:
        raise _index_error(error) from error
    return db


def _index_error(error: sqlite3.Error) -> Unavailable:
    return Unavailable(
        f"cannot use the feature index: {error}",
        "Delete control/features.db in TONDO_HOME; the next command rebuilds it.",
    )
