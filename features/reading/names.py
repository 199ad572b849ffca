"""Finds declared columns in a file, also if spelled differently, or as fields of structs."""

from __future__ import annotations

import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput

_INDEX = re.compile(r"__index_level_\d+__")
_ID = re.compile(r"(^|_|:)(id|key|code|no|nr|num|number|uuid|sku)$|num$")


def is_named_like_an_id(name: str) -> bool:
    """Whether the name of a column or feature suggests an identifier."""
    return bool(_ID.search(name))


def matched(place: str, columns: Iterable[str], there: Sequence[str]) -> dict[str, str]:
    """Maps each of the columns that a file has to its name ``there``.

    ``Order ID`` and ``ORDER_ID`` match ``order_id`` unless the file has that name, too. Raises
    BadInput if several columns of the file match one.
    """
    alike: dict[str, list[str]] = {}
    for name in there:
        # macOS stores accents as characters of their own.
        for spelling in {plain(name), plain(unicodedata.normalize("NFC", name))}:
            alike.setdefault(spelling, []).append(name)
    names = {}
    for name in columns:
        exact, similar = there.count(name), alike.get(plain(name), [])
        if exact > 1:
            raise BadInput(f"{place} has two columns {name!r}", "Rename one of them.")
        if not exact and len(similar) > 1:
            both = " and ".join(map(repr, similar))
            what = f"{place} has {both}: either could be {name!r}"
            raise BadInput(what, "Rename one of them.")
        if similar:
            names[name] = name if exact else similar[0]
    return names


def doubled(names: Iterable[str]) -> frozenset[str]:
    """The names that several columns have."""
    return frozenset(name for name, count in Counter(names).items() if count > 1)


def is_index(name: str) -> bool:
    """Whether the column is the unnamed index of a pandas frame."""
    return _INDEX.fullmatch(name) is not None


def plain(name: str) -> str:
    """Normalizes a name, so that ``Order ID``, ``order-id`` and ``ORDER_ID`` are equal."""
    return re.sub(r"[\W_]+", "_", name).strip("_").casefold()


def header_remarks(headers: Mapping[str, str]) -> Iterator[str]:
    """A remark if the headers of one column, by file, differ in a symbol such as $, % or <."""
    examples: dict[str, str] = {}
    for file, header in headers.items():
        symbols = [c for c in header if c in "%‰#" or unicodedata.category(c).startswith("S")]
        examples.setdefault("".join(symbols), f"{header!r} in {file}")
    if len(examples) > 1:
        yield (
            f"{' and '.join(examples.values())} are read as one column. If they differ in unit or "
            "meaning, convert the values or rename a column"
        )


def flattened(schema: pa.Schema) -> tuple[Sequence[str], Sequence[str], pa.Schema]:
    """The names of the columns, the names with structs flattened, and the types of all of them."""
    flat = [part for field in schema for part in _leaves(field, field.name)]
    parts = [field for field in flat if field.name not in schema.names]
    return schema.names, [field.name for field in flat], pa.schema([*schema, *parts])


def _leaves(field: pa.Field, name: str) -> Iterator[pa.Field]:
    if not pa.types.is_struct(field.type):
        yield pa.field(name, field.type)
        return
    for part in field.type:
        yield from _leaves(part, f"{name}.{part.name}")


def top_columns(schema: pa.Schema, names: Sequence[str]) -> list[str]:
    """The top-level columns that contain the named ones."""
    return [f.name for f in schema if any(n == f.name or n.startswith(f"{f.name}.") for n in names)]


def nested_column(batch: pa.RecordBatch | pa.Table, name: str) -> pa.Array:
    """A column, or the field of a struct by its dotted name; null where the struct is null."""
    if name in batch.schema.names:
        return batch.column(name)
    top = next(one for one in batch.schema.names if name.startswith(f"{one}."))
    return pc.struct_field(batch.column(top), name.removeprefix(f"{top}.").split("."))
