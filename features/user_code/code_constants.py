"""Builds trial rows from the constants in a function's code, which often select a rare branch."""

from __future__ import annotations

import ast
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.user_code.bundles import CODE
from tondo.features.user_code.locations import bundle_folder
from tondo.features.values.dtypes import DType

_MAX_CONSTANTS = 32


def with_code_constants(
    digest: str, sample: Sequence[pa.Array], dtypes: Sequence[DType]
) -> list[pa.Array]:
    """Returns sample rows in which one argument is replaced by a constant, or [] if none fits."""
    constants, parts = list(_constants(digest)), []
    for index, dtype in enumerate(dtypes):
        if values := [*dict.fromkeys(c for c in constants if _fits(c, dtype))][:_MAX_CONSTANTS]:
            part = [array.take(np.arange(len(values)) % len(array)) for array in sample]
            part[index] = pa.array(values, sample[index].type)
            parts.append(part)
    return [pa.concat_arrays(arrays) for arrays in zip(*parts, strict=True)]


def _constants(digest: str) -> Iterator[Any]:
    for file in sorted((bundle_folder(digest) / CODE).rglob("*.py")):
        for node in ast.walk(ast.parse(file.read_bytes())):
            match node:
                case ast.Constant(value):
                    yield value
                case ast.UnaryOp(ast.USub(), ast.Constant(int() | float() as number)):
                    yield -number


def _fits(value: Any, dtype: DType) -> bool:
    if type(value) is int:
        return dtype in ("int", "float") and abs(value) <= 2**53
    if type(value) is str:
        return dtype == "str" and value.isprintable()
    return dtype == "float" and type(value) is float
