"""Matches declared columns to a file's columns, allowing spelling variants and struct fields."""

from __future__ import annotations

import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.findings import Finding

_PANDAS_INDEX_PATTERN = re.compile(r"__index_level_\d+__")
_ID_NAME_PATTERN = re.compile(r"(^|_|:)(id|key|code|no|nr|num|number|uuid|sku)$|num$")


def is_named_like_an_id(name: str) -> bool:
    """Whether the name of a column or feature suggests an identifier."""
    return bool(_ID_NAME_PATTERN.search(name))


def match_columns(
    file_name: str, columns: Iterable[str], file_columns: Sequence[str]
) -> dict[str, str]:
    """Maps each declared column to its matching name in ``file_columns``, if any.

    An exact match takes priority. Otherwise, variants such as ``Order ID`` and ``ORDER_ID`` match
    ``order_id``. Raises BadInput if a match is ambiguous.
    """
    names_by_spelling: dict[str, list[str]] = {}
    for name in file_columns:
        # macOS stores accents as characters of their own.
        for spelling in {normalize_name(name), normalize_name(unicodedata.normalize("NFC", name))}:
            names_by_spelling.setdefault(spelling, []).append(name)
    names = {}
    for name in columns:
        similar_names = names_by_spelling.get(normalize_name(name), [])
        exact_match_count = similar_names.count(name)
        if exact_match_count > 1:
            raise BadInput(f"{file_name} has two columns named {name!r}", "Rename one column.")
        if not exact_match_count and len(similar_names) > 1:
            candidate_list = " and ".join(map(repr, similar_names))
            message = f"{file_name} has ambiguous columns: {candidate_list} each match {name!r}"
            raise BadInput(message, "Rename one column.")
        if similar_names:
            names[name] = name if exact_match_count else similar_names[0]
    return names


def duplicate_names(names: Iterable[str]) -> frozenset[str]:
    """Returns the names that occur more than once."""
    return frozenset(name for name, count in Counter(names).items() if count > 1)


def is_pandas_index(name: str) -> bool:
    """Checks whether a column name denotes an unnamed pandas index."""
    return _PANDAS_INDEX_PATTERN.fullmatch(name) is not None


def normalize_name(name: str) -> str:
    """Normalizes a name, so that ``Order ID``, ``order-id`` and ``ORDER_ID`` are equal."""
    return re.sub(r"[\W_]+", "_", name).strip("_").casefold()


def header_warnings(headers: Mapping[str, str]) -> Iterator[Finding]:
    """Yields a warning if a column's header differs between files by a symbol such as $ or %."""
    examples: dict[str, str] = {}
    for file, header in headers.items():
        symbols = [c for c in header if c in "%‰#" or unicodedata.category(c).startswith("S")]
        examples.setdefault("".join(symbols), f"{header!r} in {file}")
    if len(examples) > 1:
        yield Finding(
            "files-differ",
            f"{' and '.join(examples.values())} are read as one column",
            "If they differ in unit or meaning, convert the values or rename a column",
        )


def flatten_schema(schema: pa.Schema) -> tuple[Sequence[str], Sequence[str], pa.Schema]:
    """Returns the top-level names, the flattened names, and a schema that covers both."""
    leaf_fields = [leaf for field in schema for leaf in _leaf_fields(field, field.name)]
    top_names = set(schema.names)
    nested_fields = [field for field in leaf_fields if field.name not in top_names]
    return schema.names, [field.name for field in leaf_fields], pa.schema([*schema, *nested_fields])


def _leaf_fields(field: pa.Field, name: str) -> Iterator[pa.Field]:
    if not pa.types.is_struct(field.type):
        yield pa.field(name, field.type)
        return
    for child in field.type:
        yield from _leaf_fields(child, f"{name}.{child.name}")


def top_level_columns(schema: pa.Schema, names: Sequence[str]) -> list[str]:
    """Returns the top-level columns that contain the given, possibly nested, columns."""
    parents = {name[: dot.start()] for name in names for dot in re.finditer(r"\.|\Z", name)}
    return [name for name in schema.names if name in parents]


def nested_column(batch: pa.RecordBatch | pa.Table, name: str) -> pa.Array:
    """Returns a column or a dotted struct field. Fields of null structs are null."""
    if batch.schema.get_all_field_indices(name):
        return batch.column(name)
    top_level_name = next(parent for parent in batch.schema.names if name.startswith(f"{parent}."))
    return pc.struct_field(
        batch.column(top_level_name), name.removeprefix(f"{top_level_name}.").split(".")
    )
