"""Checks the arguments of a public dataclass against its annotations."""

from __future__ import annotations

import reprlib
from collections import abc
from dataclasses import fields
from datetime import datetime
from functools import cache
from numbers import Real
from types import NoneType, UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints

from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Expr
from tondo.features.values.checks import set_fields

_STEP_TYPES = ("Dataset", "Evaluation", "FittedModel", "Package", "RunContext")
"""Types used in step signatures, which are too slow to import just to define a model."""
_TYPE_DESCRIPTIONS: dict[Any, str] = {
    Any: "a value",
    Expr: "an expression such as col('x')",
    NoneType: "None",
    abc.Callable: "a function",
    bool: "True or False",
    datetime: "a datetime with a time zone",
    float: "a number",
    int: "an integer",
    str: "a string",
    type: "a class",
}


def check_fields(definition: Any, **overrides: Any) -> None:
    """Raises DefinitionError for a field of the wrong type; for use in ``__post_init__``.

    ``overrides`` replace field annotations. None is converted to the default if that is "" or ().
    """
    kind: Any = type(definition)
    annotations = _resolve_annotations(kind) | overrides
    for field in fields(definition):
        value = getattr(definition, field.name)
        if value is None and field.default in ("", ()):
            set_fields(definition, **{field.name: field.default})
            continue
        check_argument(kind.__name__, field.name, value, annotations[field.name])
        if annotations[field.name] is int and isinstance(value, float):
            set_fields(definition, **{field.name: int(value)})


def check_argument(owner: str, name: str, value: Any, annotation: Any) -> None:
    """Raises DefinitionError if a value does not match its type annotation.

    A tuple annotation accepts any collection.
    """
    if not _matches_type(value, annotation):
        raise DefinitionError(
            f"{owner}: {name} cannot be {reprlib.repr(value)} ({type(value).__name__})",
            f"Pass {_describe_type(annotation)}.",
        )


@cache
def _resolve_annotations(kind: type) -> dict[str, Any]:
    return get_type_hints(kind, localns=dict.fromkeys(_STEP_TYPES, Any))


def _matches_type(value: Any, annotation: Any) -> bool:
    origin, type_args = get_origin(annotation), get_args(annotation)
    if origin in (Union, UnionType):
        return any(_matches_type(value, arg) for arg in type_args)
    if origin is abc.Mapping:
        return isinstance(value, abc.Mapping) and all(
            _matches_type(key, type_args[0]) and _matches_type(item, type_args[1])
            for key, item in value.items()
        )
    if origin is tuple:
        if isinstance(value, str | bytes) or not isinstance(value, abc.Collection):
            return False
        type_args = type_args[:1] * len(value) if type_args[-1] is ... else type_args
        return len(value) == len(type_args) and all(map(_matches_type, value, type_args))
    if annotation is float:
        return isinstance(value, Real) and value == value  # not NaN, which no comparison catches
    if annotation is int:
        return isinstance(value, Real) and value % 1 == 0
    if annotation is bool:
        return isinstance(value, int) and value in (0, 1)
    return annotation is Any or isinstance(value, origin or annotation)


def _describe_type(annotation: Any) -> str:
    origin, type_args = get_origin(annotation), get_args(annotation)
    if origin in (Union, UnionType):
        return " or ".join(map(_describe_type, type_args))
    if origin is abc.Mapping:
        return f"a dict that maps each name to {_describe_type(type_args[1])}"
    if origin is tuple:
        return (
            f"a {'list' if ... in type_args else 'pair'} in which each item is "
            f"{_describe_type(type_args[0])}"
        )
    return _TYPE_DESCRIPTIONS.get(origin or annotation) or f"a {annotation.__name__} object"
