"""Resolves table and column names in command-line options, allowing spelling variations."""

from __future__ import annotations

import re
import shlex
import unicodedata
from collections.abc import Iterator, Sequence
from pathlib import Path

from tondo.features.errors import BadInput
from tondo.features.reading.names import normalize_name
from tondo.features.values.naming import did_you_mean
from tondo.training.drafting.tables import ColumnName, DraftColumn, Table


def find_column(tables: Sequence[Table], query: str, option: str) -> tuple[Table, DraftColumn]:
    """Resolves ``COLUMN`` or ``TABLE.COLUMN`` to a table and a column.

    A column can be spelled as in the file's header or as in the definitions; case, accents, spaces,
    punctuation and a unit in brackets only matter if they tell two columns apart. ``option`` is the
    command-line option for hints, such as ``--predict``. Raises BadInput if no column or several
    match, or if the column could not be read.
    """
    matches = _find_matches(tables, query)
    if not matches:
        column_names = [name for table in tables for name in table.columns]
        hint = did_you_mean(normalize_name(query.rpartition(".")[2]), column_names, "columns")
        raise BadInput(f"column {query!r} not found", hint)
    if len(matches) > 1:
        spans_tables = len({table.name for table, _ in matches}) > 1
        names = [f"{table.name}.{name}" if spans_tables else name for table, name in matches]
        problem = "is in several tables" if spans_tables else "matches several columns"
        choices = " or ".join(map(shlex.quote, names))
        advice = _same_headers_hint([table for table, _ in matches])
        raise BadInput(f"{query!r} {problem}", f"{advice}Pass {option} {choices}.")
    table, name = matches[0]
    if name not in table.columns:
        raise BadInput(
            f"column {name!r} of {table.name} cannot be read: {table.left_out[name]}",
            f"Fix the file, or choose another column with {option}.",
        )
    return table, table.columns[name]


def option_name(column: ColumnName, main: str) -> str:
    """Returns a column's name as it is written in an option. An empty name means the table."""
    return column[1] if column[0] == main else ".".join(filter(None, column))


def has_column(tables: Sequence[Table], query: str) -> bool:
    """Checks whether a name matches any column, even one that could not be read."""
    return bool(query and _find_matches(tables, query))


def _same_headers_hint(tables: Sequence[Table]) -> str:
    """Returns a hint on combining files with identical columns into one table, or ""."""
    if len({t.name for t in tables}) < 2 or len({frozenset(t.headers) for t in tables}) > 1:
        return ""
    return (
        "If these files are parts of one table, move them into a folder data/NAME, and pass "
        "--data data. Otherwise, specify the table. "
    )


def _find_matches(tables: Sequence[Table], query: str) -> list[tuple[Table, str]]:
    """Returns the columns that best match a name, including excluded columns."""
    matches = [
        (distance, table, name)
        for table in tables
        for name in (*table.columns, *table.left_out)
        for text in _column_name_variants(table.name, table.path, query)
        if (distance := _match_distance(text, name, table.headers.get(name, name))) is not None
    ]
    # Each table competes with its own best match: that one table writes Amount and another amount
    # does not show which of them is meant.
    min_distances = {t.name: min(d for d, other, _ in matches if other is t) for _, t, _ in matches}
    if any(distance < _UNITLESS_MATCH for distance in min_distances.values()):
        min_distances = {
            name: distance for name, distance in min_distances.items() if distance < _UNITLESS_MATCH
        }
    best_matches = {
        (t.name, name): t for distance, t, name in matches if distance == min_distances.get(t.name)
    }
    return [(table, name) for (_, name), table in best_matches.items()]


def find_table(tables: Sequence[Table], query: str) -> Table:
    """Finds a table by name or file name. Raises BadInput unless exactly one matches."""
    matches = [table for table in tables if table.name == query]
    matches = matches or [
        table for table in tables if _matches_table_name(table.name, table.path, query)
    ]
    if len(matches) != 1:
        hint = did_you_mean(query, [table.name for table in tables], "tables")
        raise BadInput(f"table {query!r} not found", hint)
    return matches[0]


def may_refer_to_column(query: str, table: str, path: Path, name: str, header: str) -> bool:
    """Checks whether a user-supplied name matches a column, before its table is loaded."""
    variants = _column_name_variants(table, path, query) if query else ()
    return any(_match_distance(text, name, header) is not None for text in variants)


def _column_name_variants(table: str, path: Path, query: str) -> Iterator[str]:
    """Yields a column name with and without its table prefix, allowing for dots in names."""
    yield query
    for dot in re.finditer(r"\.", query):
        if _matches_table_name(table, path, query[: dot.start()]):
            yield query[dot.end() :]


def _matches_table_name(table: str, path: Path, query: str) -> bool:
    names = (table, path.name, path.name.partition(".")[0])
    return _normalize_name(query) in map(_normalize_name, names)


_EXACT_MATCH, _NORMALIZED_MATCH, _CASEFOLDED_MATCH, _UNITLESS_MATCH = range(4)
_UNIT_SUFFIX_PATTERN = re.compile(r"\s*[(\[][^()\[\]]*[)\]]\s*$")


def _match_distance(query: str, name: str, header: str) -> int | None:
    """Ranks how closely a name matches a column: 0 is exact, and None is no match."""
    if query.strip() in (name, header):
        return _EXACT_MATCH
    if not _normalize_name(query):
        return None
    if normalize_name(unicodedata.normalize("NFC", query)) == name:
        return _NORMALIZED_MATCH
    if _normalize_name(query) == _normalize_name(header):
        return _CASEFOLDED_MATCH
    return (
        _UNITLESS_MATCH
        if _normalize_name(query) == _normalize_name(_UNIT_SUFFIX_PATTERN.sub("", header))
        else None
    )


def _normalize_name(name: str) -> str:
    """Normalizes a name to lowercase letters and digits without accents."""
    return "".join(filter(str.isalnum, unicodedata.normalize("NFKD", name).casefold()))
