"""Reads the types of a Python function's parameters and result from its annotations."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, is_dataclass
from datetime import date, datetime, timedelta
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints

from tondo.features.errors import DefinitionError
from tondo.features.user_code.specs import Container, Parameter, ResultField
from tondo.features.values.dtypes import SCALAR_TYPES, DType, dtype_of

_ARRAY_CONTAINERS: dict[tuple[str, str], Container] = {
    ("numpy", "ndarray"): "numpy",
    ("numpy", "NDArray"): "numpy",
    ("pandas", "Series"): "pandas",
    ("pyarrow", "Array"): "arrow",
}
_TYPE_HINT = "Use str, int, float, bool or datetime, a list of one of them, or dict[str, …]."
_TYPE_HINTS: dict[Any, str] = {
    date: "Use datetime, with a time zone.",
    timedelta: "Use float. The difference of two times is a number of seconds.",
    tuple: "Use a list, or a NamedTuple for several results.",
}


def resolve_annotation(function: Callable[..., Any], name: str, scope: Mapping[str, Any]) -> Any:
    """Returns an annotation, evaluated in ``scope`` if it is a string."""
    annotation = getattr(function, "__annotations__", {}).get(name, inspect.Parameter.empty)
    subject = "the result" if name == "return" else f"parameter {name!r}"
    if annotation is inspect.Parameter.empty:
        raise DefinitionError(
            f"{subject} has no type annotation", "Annotate it, as in def words(text: str) -> int."
        )
    try:
        for _ in range(2):  # it may be quoted in a module that postpones annotations
            if isinstance(annotation, str):
                annotation = eval(annotation, inspect.unwrap(function).__globals__, scope)
    except Exception as error:
        raise DefinitionError(
            f"cannot evaluate the type of {subject}: {error}",
            "Import or define the type above the function.",
        ) from None
    return annotation


def container_of(annotation: Any) -> Container:
    """Returns the kind of batch that an annotation describes, or "value" if there is none."""
    annotation, _ = _split_optional(annotation)
    kind = get_origin(annotation) or annotation
    if kind in (list, Sequence):
        return "list"
    library = getattr(kind, "__module__", "").partition(".")[0]
    return _ARRAY_CONTAINERS.get((library, getattr(kind, "__name__", "")), "value")


def read_parameter(name: str, annotation: Any, is_batch: bool) -> Parameter:
    """Describes a parameter that receives the values of an expression."""
    container = container_of(annotation) if is_batch else "value"
    if is_batch and container == "value":
        raise DefinitionError(
            f"parameter {name!r} of a batch function receives a column, not a single value",
            "Annotate it as list[…], np.ndarray, pd.Series or pa.Array, or pass a constant.",
        )
    if container == "list":
        annotation = _item_type(annotation)
    annotation, is_nullable = _split_optional(annotation)
    dtype = _read_dtype(annotation, f"parameter {name!r}") if container in ("value", "list") else ""
    return Parameter(name, dtype, is_nullable, container)


def read_results(annotation: Any, is_batch: bool) -> tuple[ResultField, ...]:
    """Describes a result. With ``is_batch``, the annotation is that of a list of results."""
    if container_of(annotation) not in (("list",) if is_batch else ("value", "list")):
        raise DefinitionError(
            "the annotation of the result does not say which type each row has",
            "Add returns=, as in returns=float or returns=list[float].",
        )
    annotation, _ = _split_optional(_item_type(annotation) if is_batch else annotation)
    if record := _record_fields(annotation):
        return tuple(ResultField(k, _read_dtype(v, f"field {k!r}")) for k, v in record.items())
    return (ResultField("", _read_dtype(annotation, "the result")),)


def _record_fields(annotation: Any) -> Mapping[str, Any]:
    if isinstance(annotation, Mapping):
        return annotation
    if is_dataclass(annotation):
        types = get_type_hints(annotation)
        return {field.name: types[field.name] for field in fields(annotation)}
    is_record = hasattr(annotation, "_fields") or hasattr(annotation, "__required_keys__")
    return get_type_hints(annotation) if is_record else {}


def _item_type(annotation: Any) -> Any:
    annotation, _ = _split_optional(annotation)
    return next(iter(get_args(annotation)), annotation)


def _split_optional(annotation: Any) -> tuple[Any, bool]:
    """Returns a type without ``| None``, and whether it had that."""
    if get_origin(annotation) is Annotated:
        return _split_optional(get_args(annotation)[0])
    members = [member for member in get_args(annotation) if member is not NoneType]
    if get_origin(annotation) in (Union, UnionType) and len(members) == 1:
        return members[0], True
    return annotation, False


def _read_dtype(annotation: Any, subject: str) -> DType:
    annotation, _ = _split_optional(annotation)
    origin, args = get_origin(annotation), get_args(annotation)
    if annotation in (bool, int, float, str, datetime):
        return dtype_of(annotation)
    if origin is Literal and len(set(map(type, args))) == 1:
        return _read_dtype(type(args[0]), subject)
    is_map = origin in (dict, Mapping) and args[:1] == (str,)
    if args and (is_map or origin in (list, Sequence)):
        item = _read_dtype(args[-1], subject)
        if item in SCALAR_TYPES:
            return f"map<str,{item}>" if is_map else f"list<{item}>"
    hint = _TYPE_HINTS.get(origin or annotation, _TYPE_HINT)
    if container_of(annotation) not in ("value", "list"):
        hint = "For a batch of rows, add batch=True. For a vector in one row, use list[float]."
    raise DefinitionError(
        f"{subject} has the unsupported type {inspect.formatannotation(annotation)}", hint
    )
