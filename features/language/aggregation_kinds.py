"""The properties of each kind of aggregation, which its file in ``aggregations/`` registers."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from importlib import import_module
from typing import Any

from tondo.features.language.aggregations import Aggregation
from tondo.features.values.dtypes import DType

NUMBERS = ("int", "float")
NUMBERS_AND_FLAGS = (*NUMBERS, "bool")
_PACKAGE = "tondo.features.aggregations"


@dataclass(frozen=True, slots=True, kw_only=True)
class AggregationKind:
    """The types, the engines and the properties of one kind of aggregation.

    Attributes:
        algebra: Creates the ``Algebra`` for an input type, without groups, windows or failures.
            Serving, materialization and streams all use it.
        kernel: Takes the ``CompiledAggregation`` and its ``EventValues`` in a point-in-time join,
            and returns the ``AggregateResult`` of all queries.
        result: The type of the result, or a function of the input's. None if they are the same.
        accepts: The types of the input, or None for every scalar type.
        accepts_second: The types of the second input, if there is one.
        is_count: Whether the result counts something, and is 0 without events.
        is_reversible: Whether it can subtract a canceled event exactly.
        keeps_unit: Whether the result has the unit of the input.
        has_no_unit: Whether the result is a plain number, whatever the input.
        returns_values: Whether the result consists of unchanged input values.
        counts_values: Whether the state can list every distinct input value.
        is_large: Whether the state can be large, so that it is best read on its own.
        limit: What exceeds the limit on the state, and makes the value an error.
    """

    algebra: Callable[[Aggregation, DType], Any]
    kernel: Callable[[Any, Any], Any]
    result: DType | Callable[[DType], DType] | None = None
    accepts: tuple[DType, ...] | None = None
    accepts_second: tuple[DType, ...] | None = None
    accepts_lists: bool = False
    is_count: bool = False
    is_reversible: bool = False
    keeps_unit: bool = False
    has_no_unit: bool = False
    returns_values: bool = False
    counts_values: bool = False
    is_large: bool = False
    limit: str | None = None


class _Kinds(Mapping[str, AggregationKind]):
    """Imports each kind's file when it is first needed."""

    def __getitem__(self, name: str) -> AggregationKind:
        return _load(name)

    def __iter__(self) -> Iterator[str]:
        return iter(_names())

    def __len__(self) -> int:
        return len(_names())


@cache
def _names() -> list[str]:
    files = (file for folder in import_module(_PACKAGE).__path__ for file in os.listdir(folder))
    names = {file.removesuffix(".py") for file in files if file.endswith(".py")}
    return sorted(names - {"__init__", "engines"})


@cache
def _load(name: str) -> AggregationKind:
    if name not in _names():  # it may come from a request
        raise KeyError(name)
    kind: AggregationKind = import_module(f"{_PACKAGE}.{name}").KIND
    return kind


KINDS: Mapping[str, AggregationKind] = _Kinds()
