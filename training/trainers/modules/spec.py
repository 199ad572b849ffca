"""Describes a user's network to a trainer, without importing PyTorch."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from tondo.features.values.naming import did_you_mean
from tondo.training.package.columns import MatrixColumn

LENGTH_SUFFIX = ".length"
"""Ends the name of the column that holds a list's number of items."""
InputKind = Literal["number", "category", "tokens", "bytes", "image"]


@dataclass(frozen=True, slots=True)
class Input:
    """One input of a network, from which its layers get their sizes.

    Attributes:
        kind: ``number``, ``category``, ``tokens``, ``bytes`` or ``image``.
        shape: The shape of one row's tensor: () for a single value, and (length,) for a list.
        categories: The number of rows that an embedding needs, including row 0 for the unknown.
    """

    kind: InputKind
    shape: tuple[int, ...] = ()
    categories: int = 0

    @classmethod
    def of(cls, column: MatrixColumn) -> Input:
        """Describes a column."""
        shape = () if column.length is None else (column.length,)
        if column.binary:
            return cls("bytes" if len(column.binary) == 1 else "image", column.binary)
        if column.tokenizer:
            return cls("tokens", shape)
        if column.categories is not None:
            return cls("category", shape, len(column.categories) + 1)
        return cls("number", shape)


@dataclass(frozen=True, slots=True)
class NetworkSpec:
    """A user's module and loss, with its inputs in the order of the matrix."""

    module: Callable[..., Any]
    loss: Callable[..., Any] | None
    inputs: dict[str, Input]

    @classmethod
    def of(
        cls,
        module: Callable[..., Any],
        loss: Callable[..., Any] | None,
        columns: Sequence[MatrixColumn],
    ) -> NetworkSpec:
        """Describes a module that reads these columns."""
        return cls(module, loss, {column.name: Input.of(column) for column in columns})


class Inputs(dict[str, Input]):
    """The inputs passed to a module's constructor, by name.

    Attributes:
        numbers: The width of ``Tensors.numbers``.
        outputs: How many numbers to return for a row: one for each label, class or quantile.
    """

    def __init__(self, columns: Mapping[str, Input], outputs: int) -> None:
        super().__init__({k: each for k, each in columns.items() if not k.endswith(LENGTH_SUFFIX)})
        self.numbers = 2 * sum(each == Input("number") for each in self.values())
        self.outputs = outputs

    def __missing__(self, name: str) -> Input:
        raise KeyError(f"there is no input {name!r}. {did_you_mean(name, self, 'inputs')}")
