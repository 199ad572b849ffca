"""Statistics of a derived table and its inputs, and the key columns that they share."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from tondo.features.definitions.sources import Source
from tondo.features.derived.connection import quote
from tondo.features.derived.leaks.tables import (
    Database,
    columns_of,
    fetch_value,
    input_view,
    open_tables,
)
from tondo.features.derived.recomputation import RowFiles

_KEY_CANDIDATES = 6
_KEYS_PER_INPUT = 3
_SAMPLED_VALUES = 16
_EXACT_COUNT_ROWS = 200_000


@dataclass(frozen=True, slots=True)
class TableProfile:
    """Statistics of one table. Times are in µs, and 0 if it is empty.

    Attributes:
        max_delay: The longest time from an event until it was available.
        max_float: The largest finite magnitude in its float columns.
        distinct: The number of values in each int or str column, estimated for large tables.
    """

    rows: int
    last_available: int
    max_delay: int
    max_float: float
    distinct: Mapping[str, int]

    @property
    def repeated_columns(self) -> list[str]:
        """The columns that may group rows, the most selective first."""
        # An estimated count cannot tell a unique column from one with a few repeats.
        limit = self.rows * (1 if self.rows < 2 * _EXACT_COUNT_ROWS else 0.98)
        names = (name for name, count in self.distinct.items() if 1 < count < limit)
        return sorted(names, key=lambda name: -self.distinct[name])


@dataclass(frozen=True, slots=True)
class SharedKey:
    """An output column whose values seem to come from a column of an input."""

    column: str
    input: str
    input_column: str


@dataclass(frozen=True, slots=True)
class Profile:
    """Statistics of a run's tables. ``keys`` starts with the most selective key."""

    output: TableProfile
    inputs: Mapping[str, TableProfile]
    keys: tuple[SharedKey, ...]

    @property
    def unique_keys(self) -> list[str]:
        """The shared key columns that have about one output row per value."""
        columns = dict.fromkeys(key.column for key in self.keys)
        return [name for name in columns if self.output.distinct[name] >= 0.8 * self.output.rows]

    @property
    def last_arrival(self) -> int:
        """The time (µs) from which a cut no longer removes any input row."""
        return max((each.last_available for each in self.inputs.values() if each.rows), default=0)

    @property
    def max_delay(self) -> int:
        """The longest time (µs) that an input row took to become available."""
        return max(each.max_delay for each in self.inputs.values())


def profile_tables(inputs: Mapping[str, RowFiles], output: RowFiles) -> Profile:
    """Scans the inputs and the output of a run."""
    with open_tables(inputs, output=output) as db:
        result = _profile_table(db, "output", output.source)
        tables = {
            name: _profile_table(db, input_view(name), inputs[name].source) for name in inputs
        }
        columns = sorted(result.distinct, key=lambda column: -result.distinct[column])
        keys = []
        for name, files in inputs.items():
            matches = []
            for index, column in enumerate(columns):
                candidates = columns_of(files.source, output.source.columns[column])
                if column in candidates:
                    matches.append(SharedKey(column, name, column))
                elif index < _KEY_CANDIDATES:
                    # Counts are also among the values of an integer id, but have far fewer values.
                    distinct, count = tables[name].distinct, result.distinct[column]
                    similar = [each for each in candidates if 1 < distinct[each] <= 3 * count]
                    similar.sort(key=distinct.__getitem__)
                    matches.extend(_match_by_values(db, column, name, similar))
                if len(matches) == _KEYS_PER_INPUT:
                    break
            keys += matches
    return Profile(result, tables, tuple(sorted(keys, key=lambda key: columns.index(key.column))))


def _profile_table(db: Database, view: str, source: Source) -> TableProfile:
    rows = fetch_value(db, f"SELECT count(*) FROM {view}")
    keys = columns_of(source, "int", "str")
    count = "count(DISTINCT {0})"
    if (step := rows // _EXACT_COUNT_ROWS) > 1:
        # DuckDB's estimate is too rough to recognize a unique column, so count a sample of values.
        sampled = f"{count} FILTER (hash({{0}}) % {step} = 0)"
        count = f"if({sampled} > 100, {sampled} * {step}, approx_count_distinct({{0}}))"
    magnitudes = [
        f"max(abs({name})) FILTER (isfinite({name}))"
        for name in map(quote, columns_of(source, "float"))
    ]
    aggregates = [
        "coalesce(max(__available), 0)",
        "greatest(max(__available - __event), 0)",
        f"greatest({', '.join(['0::DOUBLE', *magnitudes])})",
        *(count.format(quote(name)) for name in keys),
    ]
    [(last, delay, magnitude, *counts)] = db.execute(
        f"SELECT {', '.join(aggregates)} FROM {view}"
    ).fetchall()
    return TableProfile(rows, last, delay, magnitude, dict(zip(keys, counts, strict=True)))


def _match_by_values(
    db: Database, column: str, input: str, candidates: list[str]
) -> Iterator[SharedKey]:
    """Yields the first candidate that contains a sample of the column, which may be renamed."""
    if not candidates:
        return
    db.execute(
        f"""CREATE OR REPLACE TEMP TABLE key_sample AS SELECT DISTINCT key FROM (
            SELECT {quote(column)} AS key FROM output WHERE {quote(column)} IS NOT NULL
            ORDER BY hash(__event, {quote(column)}) LIMIT {_SAMPLED_VALUES})"""
    )
    for candidate in candidates:
        if fetch_value(
            db,
            f"""SELECT count(DISTINCT a.key) = (SELECT count(*) FROM key_sample)
            FROM {input_view(input)} b JOIN key_sample a ON a.key = b.{quote(candidate)}""",
        ):
            yield SharedKey(column, input, candidate)
            return
