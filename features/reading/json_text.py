"""Parses JSON, including the NaN and Infinity that Python writes."""

from __future__ import annotations

import json
from collections.abc import Sequence
from itertools import chain
from typing import Any

import orjson


def parse_json(text: bytes) -> Any:
    """Parses JSON, accepting NaN and Infinity as numbers.

    Raises JSONDecodeError.
    """
    try:
        return orjson.loads(text)
    except orjson.JSONDecodeError:
        if b"NaN" not in text and b"Infinity" not in text:
            raise
        try:
            return json.loads(text)
        except ValueError, RecursionError:
            pass
        raise


def may_have_duplicate_keys(text: bytes, value: object) -> bool:
    """Cheaply checks whether ``text``, parsed as ``value``, may have duplicate keys.

    Parsing drops duplicates, so serializing ``value`` again would produce fewer colons.
    """
    try:
        return b"\\u003" in text or orjson.dumps(value).count(b":") != text.count(b":")
    except orjson.JSONEncodeError:
        return True


class DuplicateKeyCollector:
    """An ``object_pairs_hook`` that collects duplicate keys with conflicting values."""

    def __init__(self) -> None:
        self.keys: list[str] = []

    def __call__(self, pairs: Sequence[tuple[str, Any]]) -> dict[str, Any]:
        """Builds the object, keeping the last value of each key."""
        values = dict(pairs)
        if len(values) < len(pairs):
            self.keys += [k for k, v in pairs if v is not values[k] and v != values[k]]
        return values


def find_duplicate_keys(text: bytes) -> list[str]:
    """Returns the duplicate keys with conflicting values in a JSON document."""
    hook = DuplicateKeyCollector()
    json.loads(text, object_pairs_hook=hook)
    return hook.keys


def is_too_deep(value: object, max_depth: int) -> bool:
    """Checks whether lists and objects are nested more than ``max_depth`` levels deep."""
    level: list[Any] = [value] if isinstance(value, dict | list) else []
    for _ in range(max_depth):
        children = (each.values() if type(each) is dict else each for each in level)
        level = [each for each in chain.from_iterable(children) if type(each) in (dict, list)]
        if not level:
            break
    return bool(level)
