"""Examples of every type that an official SDK defines, made from the types themselves."""

from __future__ import annotations

import types
from collections.abc import Iterable, Iterator
from typing import (
    Annotated,
    Any,
    Literal,
    NotRequired,
    Required,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

from pydantic import BaseModel
from typing_extensions import is_typeddict  # typing's misses the SDKs' TypedDicts

_DEPTH = 7
_PLAIN: dict[Any, Any] = {str: "text", int: 3, float: 0.5, bool: True}


def examples(kind: Any, depth: int = 0) -> Iterator[Any]:
    """An example of each member of a union; of any other type there is one."""
    origin, args = get_origin(kind), get_args(kind)
    if origin is Annotated:
        yield from examples(args[0], depth)
    elif origin in (Union, types.UnionType):
        for member in args:
            if member is not type(None):
                yield from examples(member, depth)
    elif origin in (Required, NotRequired):
        yield from examples(args[0], depth)
    elif origin is Literal:
        yield args[0]
    elif is_typeddict(kind):
        yield {} if depth > _DEPTH else _parameters(kind, depth + 1)
    elif origin in (list, tuple, Iterable):
        yield [] if depth > _DEPTH else list(examples(args[0], depth + 1))
    elif origin is dict or kind in (dict, object, Any):
        yield {}
    elif isinstance(kind, type) and issubclass(kind, BaseModel):
        yield model(kind, depth + 1)
    else:
        yield _PLAIN.get(kind, "text")


def _parameters(kind: Any, depth: int) -> dict[str, Any]:
    hints = get_type_hints(kind, include_extras=True)
    return {name: next(examples(hint, depth), None) for name, hint in hints.items()}


def model(kind: type[BaseModel], depth: int = 0) -> dict[str, Any]:
    """An example with every field of a model, and one that its next version may have."""
    if depth > _DEPTH:
        return {}
    fields = {
        field.alias or name: next(examples(field.annotation, depth), None)
        for name, field in kind.model_fields.items()
    }
    return {**fields, "invented": {"by": "a test", "n": [1]}}
