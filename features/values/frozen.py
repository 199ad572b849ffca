"""Immutable mappings and structural equality for definitions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import fields, is_dataclass
from typing import Any


class FrozenMap[V](Mapping[str, V]):
    """An ordered, immutable mapping that is hashable, picklable and compared by value."""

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
        return isinstance(other, Mapping) and structural_key(self) == structural_key(other)

    def __hash__(self) -> int:
        return hash(structural_key(self))

    def __repr__(self) -> str:
        return repr(self._by_name)

    def __reduce__(self) -> tuple[Any, ...]:
        return FrozenMap, (dict(self.pairs),)


class ByValue:
    """Structural equality for frozen dataclasses, since ``==`` on an Expr builds a node."""

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        if self is other:
            return True
        # By name, like the key: a public class equals the plain one that it extends.
        is_same_kind = isinstance(other, ByValue) and type(self).__name__ == type(other).__name__
        return is_same_kind and structural_key(self) == structural_key(other)

    def __hash__(self) -> int:
        return hash(structural_key(self))


def structural_key(obj: Any) -> Any:
    """Returns a definition's comparison key, in which NaN equals NaN and 1 differs from True."""
    if is_dataclass(obj):
        parts = (structural_key(getattr(obj, f.name)) for f in fields(obj) if f.compare)
        return (type(obj).__name__, *parts)
    if isinstance(obj, Mapping):
        return ("map", *((name, structural_key(value)) for name, value in obj.items()))
    if isinstance(obj, (tuple, list)):
        return ("list", *(structural_key(item) for item in obj))
    return (type(obj).__name__, obj.hex() if isinstance(obj, float) else obj)
