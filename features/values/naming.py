"""Name validation and spelling suggestions."""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterable
from typing import Any

from tondo.features.errors import DefinitionError

_NAME_PATTERN = re.compile(r"(\w+[./])?[A-Za-z][A-Za-z0-9]*(_[A-Za-z0-9]+)*", re.ASCII)
"""A name, with a project prefix if it belongs to another project or would be ambiguous."""
_TABLE_NAME_PATTERN = re.compile(r"[A-Za-z0-9_]+(\.[A-Za-z0-9_]+)*")
_MAX_COMPARED_LENGTH = 200


def close_matches(
    name: str, candidates: Iterable[str], count: int = 3, cutoff: float = 0.6
) -> list[str]:
    """Returns the candidates most like a name, of which only the start is compared."""
    return difflib.get_close_matches(name[:_MAX_COMPARED_LENGTH], candidates, count, cutoff)


def did_you_mean(name: str, candidates: Iterable[str], kind: str) -> str:
    """Returns a hint with close matches for a name, or up to 12 candidates if none match."""
    # Tondo's own columns start with two underscores.
    names = sorted({each for each in candidates if each[:2] != "__" or name[:1] == "_"})
    matches = close_matches(name, names)
    if matches:
        return f"Did you mean {', '.join(matches)}?"
    suffix = f" and {len(names) - 12:,} more" if len(names) > 12 else ""
    return f"Known {kind}: {', '.join(names[:12]) or 'none'}{suffix}."


def short_name(name: str) -> str:
    """Returns a name without its project prefix."""
    return name.replace("/", ".").rpartition(".")[2]


def validate_name(kind: str, name: Any) -> str:
    """Validates and returns a definition name. Raises DefinitionError if it is invalid.

    Double underscores are rejected because they separate view and feature in ``view__feature``.
    """
    if isinstance(name, str) and _NAME_PATTERN.fullmatch(name):
        return name
    raise DefinitionError(
        f"{name!r} is not a valid {kind} name",
        "Start with a letter, and use letters and digits separated by single underscores.",
    )


def validate_table_name(name: Any) -> str:
    """Validates and returns a lake table name. Raises DefinitionError if it is invalid."""
    if isinstance(name, str) and is_lake_table(name):
        return name
    raise DefinitionError(f"{name!r} is not a valid table name", "Use a name like lake.landings.")


def is_lake_table(name: str) -> bool:
    """Checks for a valid lake table name, as opposed to an external table's address."""
    return _TABLE_NAME_PATTERN.fullmatch(name) is not None


def names_lake_table(argument: str) -> bool:
    """Whether an argument that may also be a file's path refers to a lake table."""
    suffixes = (".parquet", ".arrow", ".csv", ".ndjson", ".jsonl", ".json", ".gz")
    return argument.startswith("lake.") and not argument.lower().endswith(suffixes)


def validate_column_name(context: str, name: Any) -> str:
    """Validates and returns a column name. Raises DefinitionError if it is invalid.

    Names that start with two underscores are reserved for the platform's hidden columns.
    """
    if isinstance(name, str) and name and not name.startswith("__"):
        return name
    raise DefinitionError(
        f"{context}: {name!r} is not a valid column name",
        "Pass the column's name as a string that does not start with '__'.",
    )


def is_zone_abbreviation(name: str) -> bool:
    """Whether a name looks like PST or CEST, for which similar names mean other time zones."""
    return re.fullmatch(r"[A-Za-z]{2,4}[Tt]", name) is not None


_SIDE_TABLE_MARK = re.compile(r"__v[0-9a-f]{12}(?=(_dead_letters)?$)")


def side_table(table: str, digest: str) -> str:
    """Returns the name of the table that has a derived table's rows by an earlier definition."""
    return f"{declared_table(table)}__v{digest}"


def declared_table(table: str) -> str:
    """Reverses ``side_table``, also for its dead letters. Other names stay as they are."""
    return _SIDE_TABLE_MARK.sub("", table)
