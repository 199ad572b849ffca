"""Describes a Python function in a definition: its code digest, types and limits."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from os import PathLike
from typing import Any, Literal

from tondo.features.durations import MINUTE, SECOND
from tondo.features.values.dtypes import DType

PYTHON_OP = "python"
"""The operation of a call. Its parameters are a ``FunctionSpec`` and the name of a result."""
DEFAULT_TIME_LIMIT, DEFAULT_LOAD_LIMIT = 10 * SECOND, 2 * MINUTE
DEFAULT_MEMORY = 2_000_000_000

Container = Literal["value", "list", "numpy", "pandas", "arrow"]
Files = Sequence[str | PathLike[str]] | Mapping[str, str | PathLike[str]]
"""Data files and folders: their paths, or their paths by the name that the code uses."""


@dataclass(eq=False, repr=False)
class DeclaredFunction:
    """A function with the resources that it needs, before it is captured."""

    function: Callable[..., Any]
    load: Callable[..., Any] | None
    files: Files
    requirements: Sequence[str]


@dataclass(frozen=True, slots=True)
class Parameter:
    """A positional parameter of a bundle's entry point, after the result of ``load``.

    Attributes:
        dtype: The type of each value, or "" if the annotation does not say, as in ``pd.Series``.
        is_nullable: Whether it receives nulls. Otherwise, a null gives null without a call.
        container: How a batch is passed, or "value" for a function of one row.
    """

    name: str
    dtype: DType
    is_nullable: bool = False
    container: Container = "value"


@dataclass(frozen=True, slots=True)
class ResultField:
    """A field of a function's result. A function that returns a single value has one, named ""."""

    name: str
    dtype: DType


@dataclass(frozen=True, slots=True)
class FunctionSpec:
    """A Python function, as definitions store it.

    Attributes:
        digest: The digest of the bundle with its code, files and requirements.
        batch_size: The maximum number of rows in a batch, if the user set one.
        time_limit: The limit for one call, in µs.
        load_limit: The limit for imports and ``load``, in µs.
        memory: The limit for its process, in bytes.
        examples: Rows for ``plan`` to try, as JSON columns. They do not affect fingerprints.
    """

    name: str
    digest: str
    parameters: tuple[Parameter, ...]
    results: tuple[ResultField, ...]
    is_batch: bool = False
    batch_size: int | None = None
    time_limit: int = DEFAULT_TIME_LIMIT
    load_limit: int = DEFAULT_LOAD_LIMIT
    memory: int = DEFAULT_MEMORY
    examples: str = field(default="", compare=False, repr=False)
