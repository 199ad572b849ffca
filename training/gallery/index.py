"""The model registry's search index of version attributes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from tondo.training.gallery.database import NO_LIMIT, SqlConnection
from tondo.training.gallery.model_version import ModelVersion
from tondo.training.gallery.placeholders import BindParameters
from tondo.training.gallery.search import (
    RANGE_OPERATORS,
    Condition,
    Search,
    invalid_cursor_error,
    normalize_value,
    searchable_attributes,
)

_MAX_SORTED_MATCHES = 1_000
"""Below this many matches, a query sorts them instead of scanning the index in order."""
_SELECT_ID = "SELECT id FROM entries WHERE family = $1 AND version = $2"


def upsert(db: SqlConnection, version: ModelVersion, aliases: Iterable[str]) -> None:
    """Indexes a version, replacing any existing index entries."""
    row = db.execute(_SELECT_ID, (version.family, version.version)).fetchone()
    if row is None:
        add(db, [version], aliases)
        return
    db.execute("DELETE FROM facts WHERE id = $1", row)
    _index_attributes(db, [(row[0], version)], aliases)


def add(db: SqlConnection, versions: Sequence[ModelVersion], aliases: Iterable[str] = ()) -> None:
    """Adds new versions to the search index."""
    max_id = db.execute("SELECT max(id) FROM entries").fetchone()[0] or 0
    entries = list(enumerate(versions, max_id + 1))
    rows = [(entry_id, version.family, version.version) for entry_id, version in entries]
    db.executemany("INSERT INTO entries VALUES ($1, $2, $3)", rows)
    _index_attributes(db, entries, aliases)


def _index_attributes(
    db: SqlConnection, entries: Iterable[tuple[int, ModelVersion]], aliases: Iterable[str]
) -> None:
    rows = [
        (name, v, entry_id)
        for entry_id, version in entries
        for name, v in searchable_attributes(version, aliases)
    ]
    db.executemany(f"INSERT INTO facts VALUES ($1, {_sortable_sql('$2')}, $3)", rows)


def _sortable_sql(expression: str) -> str:
    """Wraps a number or text so that it can be stored in, or compared with, ``facts.value``.

    In SQLite, which sorts numbers before text, ``likely`` is a no-op. The PostgreSQL function of
    that name encodes either type as text with the same sort order.
    """
    return f"likely({expression})"


def find(db: SqlConnection, search: Search) -> list[tuple[str, int]]:
    """Returns the family and number of each matching version, in sort order."""
    # Ids are in the order of creation, and so are the facts with the same name and value.
    is_creation_order = search.sort == "created" and all(
        c.name != "created" for c in search.conditions
    )
    keys = ["s.id"] if is_creation_order else ["s.value", "s.id"]
    params = BindParameters()
    source, predicates = _choose_source(db, search, is_creation_order, params)
    predicates += [_condition_sql(condition, search, params) for condition in search.conditions]
    predicates += [_pagination_sql(db, search, keys, params)] if search.after else []
    where = " AND ".join(["e.id = s.id", *predicates])
    limit = NO_LIMIT if search.limit is None else search.limit
    order = ", ".join(f"{key} {'DESC' if search.descending else 'ASC'}" for key in keys)
    query = (
        f"SELECT e.family, e.version FROM {source} CROSS JOIN entries e"
        f" WHERE {where} ORDER BY {order} LIMIT {params.bind(limit)}"
    )
    return db.execute(query, params.values).fetchall()


def _choose_source(
    db: SqlConnection, search: Search, is_creation_order: bool, params: BindParameters
) -> tuple[str, list[str]]:
    """Picks the most selective table or subquery (aliased ``s``) and its SQL filters."""
    sizes = [
        (_count_matches(db, condition), condition.sign != "=", i)
        for i, condition in enumerate(search.conditions)
    ]
    count, is_range, best_index = min(sizes, default=(_MAX_SORTED_MATCHES, True, 0))
    if is_creation_order and not is_range:
        return "facts s", [_comparison_sql(search.conditions[best_index], params, "s.")]
    table = "entries s" if is_creation_order else "facts s"
    sort_predicates = [] if is_creation_order else [f"s.name = {params.bind(search.sort)}"]
    if count >= _MAX_SORTED_MATCHES or search.conditions[best_index].name == search.sort:
        return table, sort_predicates
    predicate = _comparison_sql(search.conditions[best_index], params)
    subquery = f"(SELECT DISTINCT id FROM facts WHERE {predicate}) few"
    return f"{subquery} CROSS JOIN {table}", ["s.id = few.id", *sort_predicates]


def attribute_names(db: SqlConnection) -> list[str]:
    """Returns the names of all searchable attributes."""
    query = """WITH RECURSIVE names (name) AS (
        SELECT min(name) FROM facts
        UNION ALL SELECT (SELECT min(name) FROM facts WHERE name > names.name) FROM names
        WHERE names.name IS NOT NULL
    ) SELECT name FROM names WHERE name IS NOT NULL"""
    return [name for (name,) in db.execute(query)]


def _count_matches(db: SqlConnection, condition: Condition) -> int:
    """Counts a condition's matches, up to a limit. Unindexed operators return the limit."""
    if condition.sign in ("!=", "~"):
        return _MAX_SORTED_MATCHES
    params = BindParameters()
    predicate = _comparison_sql(condition, params)
    query = (
        f"SELECT count(*) FROM (SELECT 1 FROM facts WHERE {predicate} LIMIT "
        f"{_MAX_SORTED_MATCHES}) few"
    )
    return int(db.execute(query, params.values).fetchone()[0])


def _condition_sql(condition: Condition, search: Search, params: BindParameters) -> str:
    """Returns the SQL predicate for a condition, where row ``s`` holds the sort value."""
    if condition.name == search.sort:
        return _comparison_sql(condition, params, "s.")
    predicate = _comparison_sql(condition, params)
    exists_sql = f"EXISTS (SELECT 1 FROM facts WHERE id = s.id AND {predicate})"
    if condition.sign != "!=":
        return exists_sql
    equality_sql = _condition_sql(replace(condition, sign="="), search, params)
    return f"{exists_sql} AND NOT {equality_sql}"


def _comparison_sql(condition: Condition, params: BindParameters, prefix: str = "") -> str:
    """Returns the SQL that compares an indexed attribute. Strings sort after all numbers."""
    name, operator, value = (
        params.bind(condition.name),
        condition.sign,
        normalize_value(condition.value),
    )
    if operator == "~":
        substring = params.bind(str(condition.value).lower())
        return (
            f"{prefix}name = {name} AND typeof({prefix}value) = 'text' "
            f"AND instr({prefix}value, {substring}) > 0"
        )
    query = (
        f"{prefix}name = {name} AND {prefix}value {operator} {_sortable_sql(params.bind(value))}"
    )
    if operator in RANGE_OPERATORS:
        query += f" AND {prefix}value {'>=' if isinstance(value, str) else '<'} likely('')"
    return query


def _pagination_sql(
    db: SqlConnection, search: Search, keys: list[str], params: BindParameters
) -> str:
    """Returns the SQL predicate for the rows that follow the previous page."""
    query = f"SELECT {', '.join(keys)} FROM facts s WHERE id = ({_SELECT_ID}) AND name = $3"
    last_row = db.execute(query, (*(search.after or ()), search.sort)).fetchone()
    if last_row is None:
        raise invalid_cursor_error(search)
    return f"({', '.join(keys)}) {'<' if search.descending else '>'} ({params.bind(*last_row)})"
