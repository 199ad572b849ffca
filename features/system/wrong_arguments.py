"""Diagnoses call failures caused by an argument of the wrong type.

Types are only checked after a failure, so anything that behaves like the right type still works.
"""

from __future__ import annotations

import inspect
import re
import reprlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, timedelta
from numbers import Integral, Real
from os import PathLike
from types import NoneType
from typing import Any

# Annotations are read as text, because some of their names are only imported for type checking.
_TYPES_BY_ANNOTATION: Mapping[str, tuple[Any, str]] = {
    "DurationLike": ((str, Integral, timedelta), "a duration such as '7d'"),
    "Iterable": (Iterable, "a list"),
    "Mapping": (Mapping, "a dict"),
    "TimestampLike": ((str, Integral, date), "a time such as '2026-01-31'"),
    "None": (NoneType, "None"),
    "Path": (PathLike, "a Path"),
    "TimeRangeLike": ((str, Sequence), "a period such as '2026-01-01/2026-02-01'"),
    "VersionLike": ((str, Mapping), "a version such as 'shop.returns:2', or a training's result"),
    "bool": (bool, "True or False"),
    "datetime": (date, "a datetime"),
    "float": (Real, "a number"),
    "int": (Integral, "an integer"),
    "str": (str, "a string"),
}
_DEFINITION_CLASSES = frozenset(
    {"CanvasModel", "Entity", "FeatureService", "FeatureView", "RequestView", "Source"}
)
"""Objects that can stand in for their names."""
_CLASSES_BY_ALIAS = {
    "Definition": sorted(_DEFINITION_CLASSES - {"CanvasModel"}),
    "VersionLike": ["VersionLike", "CanvasModel"],
}


def diagnose_wrong_argument(
    function: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]
) -> tuple[str, str] | None:
    """Returns a (message, hint) pair for the first argument of the wrong type, or None."""
    try:
        signature = inspect.signature(function)
        arguments = signature.bind(*args, **kwargs).arguments
    except TypeError, ValueError:
        return None
    for name, argument in arguments.items():
        parameter = signature.parameters[name]
        for label, value in _expand_argument(parameter, argument):
            if expected_type := _describe_expected_type(value, str(parameter.annotation)):
                actual_value = f"{reprlib.repr(value)} ({type(value).__name__})"
                return (
                    f"{function.__name__}(): {label} cannot be {actual_value}",
                    f"Pass {expected_type}.",
                )
    return None


def _expand_argument(parameter: inspect.Parameter, argument: Any) -> list[tuple[str, Any]]:
    if parameter.kind is parameter.VAR_KEYWORD:
        return list(argument.items())
    values = argument if parameter.kind is parameter.VAR_POSITIONAL else [argument]
    return [(parameter.name, value) for value in values]


def _describe_expected_type(value: Any, annotation: str) -> str:
    """Describes the expected type. Returns "" if the value fits or cannot be checked."""
    names = re.sub(r"\[.*\]", "", annotation).split(" | ")
    names = [each for name in names for each in _CLASSES_BY_ALIAS.get(name, [name])]
    if type(value).__name__ in _DEFINITION_CLASSES.intersection(names):
        return ""
    names = [name for name in names if name not in _DEFINITION_CLASSES] or names
    if not all(name in _TYPES_BY_ANNOTATION for name in names):
        return ""
    if not isinstance(value, tuple(_TYPES_BY_ANNOTATION[name][0] for name in names)):
        return " or ".join(_TYPES_BY_ANNOTATION[name][1] for name in names)
    items = value if isinstance(value, bytes | dict | list | set | tuple) else ()
    if not all(isinstance(item, str) for item in items):
        if "Iterable[str]" in annotation:
            return "a list of strings"
        if "Mapping[str" in annotation:
            return "a dict with strings as keys"
    return ""
