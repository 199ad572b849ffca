"""Checks the arguments of the functions that create aggregations, such as ``sum``."""

from __future__ import annotations

import re
from typing import Any

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Expr, to_expr


def build_aggregation(kind: str, value: Any, **options: Any) -> Aggregation:
    """Returns an aggregation of an input, or raises DefinitionError."""
    return Aggregation(kind, to_input(kind, value), **options)


def to_input(kind: str, value: Any) -> Expr:
    """Returns an input as an expression, or raises DefinitionError."""
    if isinstance(value, str) and re.search(r"(Col|Ref)\(name=", value):
        raise DefinitionError(
            f"{kind}() got an expression that Python formatted as a string",
            "Instead of an f-string or str(), write col('a') + '_' + col('b').cast(str).",
        )
    if isinstance(value, str):
        is_complete = kind not in (
            "slope",
            "corr",
            "cov",
            "quantile",
            "decayed_mean",
            "decayed_sum",
        )
        raise DefinitionError(
            f"{kind}({value!r}) requires a column expression, not a string",
            f"Use {kind}(col({value!r}))." if is_complete else f"Use col({value!r}).",
        )
    return to_expr(value)


def validate_ddof(kind: str, ddof: int) -> bool:
    """Returns whether ``ddof`` stands for a population, or raises DefinitionError."""
    if type(ddof) is not int or ddof not in (0, 1):
        raise DefinitionError(
            f"{kind}(ddof={ddof!r}): ddof must be 0 or 1",
            "Use ddof=0 for a population, or ddof=1 for a sample.",
        )
    return ddof == 0


def validate_flag(kind: str, name: str, flag: bool) -> bool:
    """Returns a boolean argument, or raises DefinitionError."""
    if type(flag) is not bool:
        raise DefinitionError(
            f"{kind}({name}={flag!r}) requires a boolean", f"Use {name}=True or {name}=False."
        )
    return flag


def first_or_last(kind: str, value: Any, k: int | None, is_distinct: bool) -> Aggregation:
    """Returns a ``first`` or ``last`` aggregation, or raises DefinitionError."""
    if validate_flag(kind, "distinct", is_distinct) and k is None:
        raise DefinitionError(
            f"{kind}(distinct=True) requires k", "Add k=10 for a list of ten different values."
        )
    k = None if k is None else validate_k(kind, k)
    return build_aggregation(kind, value, k=k, is_distinct=is_distinct)


def validate_k(kind: str, k: int) -> int:
    """Returns the length of a list, or raises DefinitionError."""
    if type(k) is not int or k < 1:
        raise DefinitionError(f"{kind}(k={k!r}): k must be a positive integer", "Use k >= 1.")
    return k
