"""Reduces an answer to what later releases must keep, and finds what a later answer lacks.

An expectation is an answer in which ``<string>``, ``<number>`` and ``<boolean>`` stand for any
value of that type, and ``<any>`` for any value at all. ``{"<items>": ...}`` stands for a list of
any length whose items together have those keys. Answers may always have additional keys.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Any

ANY, ITEMS = "<any>", "<items>"
_TYPES = {bool: "<boolean>", int: "<number>", float: "<number>", str: "<string>"}
_VOLATILE = {"request_id", "resourceVersion", "seconds", "updatedAt"}
"""Keys whose values depend on the request, the location of the home or the machine's speed."""


def shape_of(values: Sequence[Any]) -> Any:
    """The keys that occur in any of these values, with their types."""
    values = [value for value in values if value is not None]
    if values and all(isinstance(value, dict) for value in values):
        keys = dict.fromkeys(key for value in values for key in value)
        return {key: shape_of([value.get(key) for value in values]) for key in keys}
    if values and all(isinstance(value, list) for value in values):
        return {ITEMS: shape_of([item for value in values for item in value])}
    types = {_TYPES.get(type(value), ANY) for value in values}
    return types.pop() if len(types) == 1 else ANY


def common_part(first: Any, second: Any, user_texts: str) -> Any:
    """Returns the common part of two answers or two shapes.

    Messages may be reworded, so a string with spaces counts only if it is in ``user_texts``.
    """
    if isinstance(first, dict) and isinstance(second, dict):
        keys = [key for key in first if key in second]
        return {key: common_part(first[key], second[key], user_texts) for key in keys}
    if isinstance(first, list) and isinstance(second, list) and len(first) == len(second):
        return [common_part(*pair, user_texts) for pair in zip(first, second, strict=True)]
    is_message = isinstance(first, str) and " " in first and first not in user_texts
    if first == second and not is_message:
        return first
    if first is None or second is None or ANY in (first, second):
        return ANY
    return shape_of([first, second])


def differences(expected: Any, actual: Any, path: str = "answer") -> Iterator[str]:
    """Describes each key that is missing from an answer, and each value or type that changed."""
    if isinstance(expected, dict) and ITEMS in expected:
        yield from _lost_keys(expected, [actual], path)
    elif isinstance(expected, dict) and isinstance(actual, dict):
        for key, value in expected.items():
            if key not in actual:
                yield f"{path}.{key} is missing"
            elif key not in _VOLATILE:
                yield from differences(value, actual[key], f"{path}.{key}")
    elif isinstance(expected, list) and isinstance(actual, list) and len(expected) == len(actual):
        for index, pair in enumerate(zip(expected, actual, strict=True)):
            yield from differences(*pair, path=f"{path}[{index}]")
    elif not _matches(expected, actual):
        yield f"{path} was {expected!r:.200}, and is {actual!r:.200}"


def _lost_keys(shape: Any, values: list[Any], path: str) -> Iterator[str]:
    """Compares a shape with all values that are at its path in the items of lists."""
    if isinstance(shape, dict) and ITEMS in shape:
        lists = [value for value in values if isinstance(value, list)]
        if lists:
            items = [item for each in lists for item in each]
            yield from _lost_keys(shape[ITEMS], items, f"{path}[]")
        else:
            yield f"{path} is no longer a list"
    elif isinstance(shape, dict):
        for key, inner in shape.items():
            found = [value[key] for value in values if isinstance(value, dict) and key in value]
            if found:
                yield from _lost_keys(inner, found, f"{path}.{key}")
            else:
                yield f"{path}.{key} is missing"
    elif shape != ANY and not any(_matches(shape, value) for value in values):
        yield f"{path} was {shape}, and is {values!r:.200}"


def _matches(expected: Any, actual: Any) -> bool:
    actual_type = _TYPES.get(type(actual))
    if expected == ANY or (actual_type is not None and expected == actual_type):
        return True
    if isinstance(expected, float) and actual_type == "<number>":
        return math.isclose(actual, expected, rel_tol=1e-5, abs_tol=1e-9)
    return bool(expected == actual) and _TYPES.get(type(expected)) == actual_type
