"""Compares two results as multisets of rows, in bounded memory.

One scan of each result sums row hashes in buckets. Only the rows of buckets that differ are
then matched: exactly at first, and then with a tolerance for floats.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.derived.connection import quote
from tondo.features.derived.leaks.nudges import NudgedResults
from tondo.features.derived.leaks.tables import (
    Database,
    Row,
    columns_of,
    equal_in,
    fetch_table,
    fetch_value,
    open_tables,
)
from tondo.features.derived.leaks.tolerances import Tolerance
from tondo.features.derived.recomputation import RowFiles

# A changed row keeps its times, so both of its versions are in the same bucket.
_BUCKET = "hash(__available, __event + 1) % 65536"
_MATCHED_VALUES = 10_000_000
_CROSS_MATCHES = 4_000_000
_EXAMPLES = 20
_EXTRA_ROWS = 500


@dataclass(frozen=True, slots=True)
class Equality:
    """The rules by which two rows are equal.

    Attributes:
        unordered: List columns whose order is ignored.
        ignored: Columns that are not compared.
        keys: Columns from the inputs, which tell apart rows with the same times.
    """

    tolerances: Mapping[str, Tolerance]
    unordered: frozenset[str] = frozenset()
    ignored: frozenset[str] = frozenset()
    keys: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Mismatch:
    """An expected row, its closest recomputed row if any, and the columns in which they differ."""

    expected: Row
    recomputed: Row | None
    columns: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Difference:
    """The rows that only one of two results has.

    Attributes:
        compared: The number of expected rows that were compared. If floats differ throughout a
            large table, this is a sample that includes the newest rows.
        missing: The number of those that the recomputed result lacks.
        examples: The newest missing rows, those with a changed value first.
        extra: The number of rows that only the recomputed result has.
        extra_rows: The oldest of those, without lists and maps.
    """

    compared: int
    missing: int = 0
    examples: tuple[Mismatch, ...] = ()
    extra: int = 0
    extra_rows: pa.Table = None

    @property
    def columns(self) -> list[str]:
        """The columns that differ in the examples."""
        return list(dict.fromkeys(name for each in self.examples for name in each.columns))


def compare_results(
    expected: RowFiles,
    recomputed: RowFiles,
    equality: Equality,
    nudged: NudgedResults | None = None,
) -> Difference:
    """Compares two results of the same source, regardless of the order of their rows."""
    sql = _RowSql(expected.source, equality)
    bounds = {"up": nudged.up, "down": nudged.down} if nudged else {}
    with open_tables({}, expected=expected, recomputed=recomputed, **bounds) as db:
        compared = _select_buckets(db, sql)
        if not fetch_value(db, "SELECT count(*) FROM selected"):
            return Difference(compared)
        for table, view in (("missing", "expected"), ("extra", "recomputed")):
            db.execute(
                f"""CREATE TEMP TABLE {table} AS
                SELECT *, row_number() OVER () AS __row, {sql.exact_hash} AS __exact,
                    {sql.full_hash} AS __hash FROM {view}
                WHERE {_BUCKET} IN (SELECT bucket FROM selected)"""
            )
        _remove_matches(db, sql)
        if nudged:
            _remove_ties(db, sql, nudged.columns)
        scalars = ", ".join(quote(name) for name, dtype in sql.columns.items() if "<" not in dtype)
        return Difference(
            compared=compared,
            missing=fetch_value(db, "SELECT count(*) FROM missing"),
            examples=_find_examples(db, sql, expected.source, equality.keys),
            extra=fetch_value(db, "SELECT count(*) FROM extra"),
            extra_rows=fetch_table(
                db,
                f"""SELECT {scalars}, __event, __available FROM extra
                ORDER BY __available, __exact LIMIT {_EXTRA_ROWS}""",
            ),
        )


class _RowSql:
    """SQL expressions that hash and compare the rows of a source."""

    def __init__(self, source: Source, equality: Equality) -> None:
        self._equality = equality
        self.columns = {
            name: dtype for name, dtype in source.columns.items() if name not in equality.ignored
        }
        self.floats = [name for name in self.columns if name in equality.tolerances]
        self.lengths = [
            f"len({self.value(name)})" for name, dtype in self.columns.items() if "<" in dtype
        ]
        exact = [self.value(name) for name in self.columns if name not in self.floats]
        self.exact_hash = f"hash(hash({', '.join([*exact, *self.lengths])}))"
        self.full_hash = (
            f"hash(hash({', '.join([self.exact_hash, *map(self.value, self.floats)])}))"
        )

    def value(self, name: str, table: str = "") -> str:
        """Returns a column in its canonical order."""
        column = f"{table}.{quote(name)}" if table else quote(name)
        if self.columns[name].startswith("map"):
            return f"list_sort(map_entries({column}))"
        return f"list_sort({column})" if name in self._equality.unordered else column

    def equal(self, name: str) -> str:
        """Returns the condition that rows ``a`` and ``b`` agree in a column."""
        a, b, dtype = self.value(name, "a"), self.value(name, "b"), self.columns[name]
        if name not in self.floats:
            return f"({a} IS NOT DISTINCT FROM {b})"
        close = self._equality.tolerances[name].condition
        if dtype == "float":
            return close(a, b)
        items = close("__p[1]", "__p[2]")
        if dtype.startswith("map"):
            items = f"__p[1].key = __p[2].key AND {close('__p[1].value', '__p[2].value')}"
        return (
            f"(len({a}) IS NOT DISTINCT FROM len({b}) AND coalesce(list_bool_and("
            f"list_transform(list_zip({a}, {b}), lambda __p: {items})), true))"
        )


def _select_buckets(db: Database, sql: _RowSql) -> int:
    """Selects the buckets to match row by row. Returns how many expected rows are not skipped."""
    size = " + ".join([str(len(sql.columns)), *(f"coalesce({each}, 0)" for each in sql.lengths)])
    sums = f"""SELECT {_BUCKET} AS bucket, count(*) AS n, sum({size}) AS size,
        max(__available) AS newest, sum({sql.exact_hash}) AS exact, sum({sql.full_hash}) AS total"""
    db.execute(
        f"""CREATE TEMP TABLE buckets AS
        SELECT bucket, a.n, greatest(a.size, b.size) AS size, a.newest,
            a.total IS DISTINCT FROM b.total AS differs, a.exact IS DISTINCT FROM b.exact AS surely
        FROM ({sums} FROM expected GROUP BY 1) a
        FULL JOIN ({sums} FROM recomputed GROUP BY 1) b USING (bucket);
        CREATE TEMP TABLE selected AS SELECT bucket FROM buckets WHERE differs
        QUALIFY sum(size) OVER (ORDER BY surely DESC, newest DESC, bucket)
            < {_MATCHED_VALUES} + size"""
    )
    query = "SELECT sum(n) FROM buckets WHERE NOT differs OR bucket IN (FROM selected)"
    return fetch_value(db, query) or 0


def _remove_matches(db: Database, sql: _RowSql) -> None:
    def match_by_rank(group: str, order: str, condition: str) -> str:
        ranked = f"SELECT *, row_number() OVER (PARTITION BY {group} ORDER BY {order}) AS __rank"
        return f"""SELECT a.__row AS first_row, b.__row AS second_row FROM ({ranked} FROM missing) a
            JOIN ({ranked} FROM extra) b USING ({group}, __rank) WHERE {condition}"""

    _remove_pairs(db, match_by_rank("__hash", "__row", "true"))
    if not sql.floats or not fetch_value(db, "SELECT count(*) FROM missing"):
        return
    close = " AND ".join(map(sql.equal, sql.floats))
    # Noise can reorder rows that differ only in floats, but hardly in every column.
    for name in sql.floats:
        _remove_pairs(db, match_by_rank("__exact", sql.value(name), close))
        pairs = fetch_value(
            db,
            """SELECT sum(a.n * b.n) FILTER (a.n * b.n > 1)
            FROM (SELECT __exact, count(*) AS n FROM missing GROUP BY 1) a
            JOIN (SELECT __exact, count(*) AS n FROM extra GROUP BY 1) b USING (__exact)""",
        )
        if not pairs:
            return
    if pairs <= _CROSS_MATCHES:
        # Among rows that are all close to each other, the nth of one side takes the other's nth.
        _remove_pairs(
            db,
            f"""SELECT a.__row AS first_row, b.__row AS second_row
            FROM missing a JOIN extra b USING (__exact) WHERE {close}
            QUALIFY row_number() OVER (PARTITION BY a.__row ORDER BY b.__row)
                = row_number() OVER (PARTITION BY b.__row ORDER BY a.__row)""",
        )


def _remove_ties(db: Database, sql: _RowSql, columns: frozenset[str]) -> None:
    """Matches rows whose differing values are those that the two nudges produce."""
    exact = [sql.equal(name) for name in sql.columns if name not in {*columns, *sql.floats}]
    same_row = " AND ".join(exact)
    names = [name for name in sql.columns if name in {*columns, *sql.floats}]
    for table in ("missing", "extra"):
        # The side is 1 or -1 if only one of the nudges produces the value.
        sides = ", ".join(
            f"coalesce(sum(DISTINCT b.__side) FILTER ({sql.equal(name)}), 0)" for name in names
        )
        db.execute(
            f"""CREATE TEMP TABLE {table}_ties AS FROM {table} JOIN (
                SELECT a.__row, [{sides}] AS __sides FROM {table} a
                JOIN (SELECT *, 1 AS __side FROM up UNION ALL SELECT *, -1 FROM down) b
                ON {same_row} GROUP BY 1) USING (__row)
            WHERE list_has_any(__sides, [1, -1])"""
        )
    explained = " AND ".join(
        f"({sql.equal(name)} OR a.__sides[{index}] * b.__sides[{index}] = -1)"
        for index, name in enumerate(names, 1)
    )
    _remove_pairs(
        db,
        f"""SELECT a.__row AS first_row, b.__row AS second_row
        FROM missing_ties a JOIN extra_ties b ON {same_row} WHERE {explained}
        QUALIFY row_number() OVER (PARTITION BY a.__row ORDER BY b.__row)
            = row_number() OVER (PARTITION BY b.__row ORDER BY a.__row)""",
    )


def _remove_pairs(db: Database, matches: str) -> None:
    db.execute(
        f"""CREATE OR REPLACE TEMP TABLE matches AS {matches};
        DELETE FROM missing WHERE __row IN (SELECT first_row FROM matches);
        DELETE FROM extra WHERE __row IN (SELECT second_row FROM matches)"""
    )


def _find_examples(
    db: Database, sql: _RowSql, source: Source, keys: tuple[str, ...]
) -> tuple[Mismatch, ...]:
    """Pairs missing rows with the most similar extra row that has their id or their times."""
    if not fetch_value(db, "SELECT count(*) FROM missing"):
        return ()
    ids = [f"a.{name} = b.{name}" for name in map(quote, source.id_columns)]
    same_id = f"coalesce({' AND '.join(ids) or 'false'}, false)"
    distances = [f"abs(a.{n} - b.{n})" for n in map(quote, columns_of(source, "float"))]
    order = [f"{same_id} DESC", "list_sum(__equal::INT[]) DESC", *distances, "b.__hash"]
    if keys:
        order.insert(1, f"({equal_in(keys)}) DESC")
    equalities = f"[{', '.join(map(sql.equal, sql.columns))}]"
    db.execute(
        f"""CREATE TEMP TABLE pairs AS SELECT a.__row AS __first, b.__row AS __second,
            {equalities} AS __equal, {same_id} AS __same_id, a.__available, a.__hash
        FROM (FROM missing ORDER BY __available DESC, __hash LIMIT {_EXAMPLES}) a
        LEFT JOIN extra b ON {same_id} OR ({equal_in(["__available", "__event"])})
        QUALIFY row_number() OVER (PARTITION BY a.__row ORDER BY {", ".join(order)}) = 1"""
    )
    # A group that is absent must not be paired with the changed row of another group.
    db.execute(
        f"""UPDATE pairs SET __second = NULL WHERE NOT __same_id AND __first IN (
            SELECT __first FROM pairs JOIN extra b ON b.__row = __second
            JOIN missing a ON {equal_in(["__available", "__event"])}
            WHERE list_sum({equalities}::INT[]) > list_sum(__equal::INT[]))"""
    )
    pairs = db.execute(
        """SELECT __first, __second, __equal FROM pairs
        ORDER BY __second IS NULL, __available DESC, __hash"""
    ).fetchall()
    rows = []
    for side, table in enumerate(("missing", "extra")):
        numbers = ", ".join(str(pair[side] or 0) for pair in pairs)
        selection = fetch_table(db, f"FROM {table} WHERE __row IN ({numbers})")
        rows.append({row["__row"]: row for row in selection.to_pylist()})
    examples = []
    for first, second, equal in pairs:
        columns = tuple(name for name, same in zip(sql.columns, equal, strict=True) if not same)
        examples.append(Mismatch(rows[0][first], rows[1].get(second), columns if second else ()))
    return tuple(examples)
