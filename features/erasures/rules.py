"""Says where the keys of an erased entity can occur."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.sources import Source
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import declared_table


def source_addresses(source: Source) -> set[str]:
    """Returns the lake table, external table and topic from which a source has its rows."""
    return {declared_table(source.table), *map(str, filter(None, (source.at, source.topic)))}


@dataclass(frozen=True, slots=True, order=True)
class KeyColumns:
    """The columns of a table or topic that hold an entity's key, in the order of its parts.

    ``types`` is empty if no source declares the columns. ``since`` is the time at which they became
    known as the entity's (UTC µs), or 0 if an erasure knew them.
    """

    address: str
    names: tuple[str, ...]
    types: tuple[DType, ...] = field(default=(), compare=False)
    since: int = field(default=0, compare=False)


@dataclass(slots=True)
class ErasureRule:
    """The standing rule for one entity, whose keys are in a document of their own.

    Attributes:
        secret_id: Names the secret of the hashes.
        entity: The serialized definition. It is None for keys from format 1, until it is known.
        entity_names: The entity's current name, and then its other names.
        changed_at: The time of the last change of the keys (UTC µs).
        revision: Changes whenever the keys do.
        erased_columns: Where rows were erased. The rule holds there for good.
        current_columns: Where else the key is or may be, according to the definitions.
    """

    secret_id: str
    entity: Any = None
    project: str = ""
    entity_names: list[str] = field(default_factory=list)
    changed_at: int = 0
    revision: str = ""
    erased_columns: list[KeyColumns] = field(default_factory=list)
    current_columns: list[KeyColumns] = field(default_factory=list)

    @classmethod
    def from_data(cls, data: dict[str, Any]) -> ErasureRule:
        """Reads a rule from its JSON form."""
        columns: dict[str, Any] = {
            name: [
                KeyColumns(c["address"], tuple(c["names"]), tuple(c["types"]), c["since"])
                for c in data[name]
            ]
            for name in ("erased_columns", "current_columns")
        }
        return cls(**data | columns)

    @property
    def key_types(self) -> tuple[DType, ...]:
        """The types of the parts of the entity's key, if the entity is known."""
        return () if self.entity is None else tuple(from_data(self.entity).types)

    def columns_of(self, source: Source) -> list[KeyColumns]:
        """Returns the key columns at a source's addresses, also those that it does not declare."""
        addresses = source_addresses(source)
        if source.at is not None:
            addresses.add(f"Source/{source.name}")  # how format 1 followed a table that moved
        all_columns = (*self.erased_columns, *self.current_columns)
        return [each for each in all_columns if each.address in addresses]

    def add_erased_columns(self, columns: Iterable[KeyColumns]) -> None:
        """Makes the rule hold in these columns, whatever happens to the definitions."""
        self.erased_columns = sorted({*columns, *self.erased_columns})
