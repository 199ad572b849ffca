"""Immutable mappings, and equality by value, for definitions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import fields, is_dataclass
from typing import Any, TypeVar

V = TypeVar("V")


class FrozenMap(Mapping[str, V]):
    """An immutable mapping that keeps its order, can be hashed and pickled, and equals by value."""

    __slots__ = ("_by_name", "pairs")

    pairs: tuple[tuple[str, V], ...]
    _by_name: dict[str, V]

    def __init__(self, source: Mapping[str, V] | None = None) -> None:
        object.__setattr__(self, "pairs", tuple((source or {}).items()))
        object.__setattr__(self, "_by_name", dict(self.pairs))

    def __setattr__(self, name: str, value: Any) -> None:
        raise AttributeError("definitions are immutable")

    def __getitem__(self, name: str) -> V:
        return self._by_name[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._by_name)

    def __len__(self) -> int:
        return len(self._by_name)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Mapping) and structure(self) == structure(other)

    def __hash__(self) -> int:
        return hash(structure(self))

    def __repr__(self) -> str:
        return repr(self._by_name)

    def __reduce__(self) -> tuple[Any, ...]:
        return FrozenMap, (dict(self.pairs),)


class ByValue:
    """Base of frozen dataclasses that compares by structure, as ``==`` of an Expr builds a node."""

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and structure(self) == structure(other)

    def __hash__(self) -> int:
        return hash(structure(self))


def structure(thing: Any) -> Any:
    """Nested tuples that are equal iff two definitions are: NaN equals NaN, 1 is not True."""
    if is_dataclass(thing):
        parts = (structure(getattr(thing, f.name)) for f in fields(thing) if f.compare)
        return (type(thing).__name__, *parts)
    if isinstance(thing, Mapping):
        return ("map", *((name, structure(value)) for name, value in thing.items()))
    if isinstance(thing, (tuple, list)):
        return ("list", *(structure(item) for item in thing))
    return (type(thing).__name__, thing.hex() if isinstance(thing, float) else thing)
