"""Compares two definitions of a model, in the form that a ModelFamily stores."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

CODE_FIELD = "code"
"""The entry of a definition that has a digest for each file that the model's functions use."""
_MAX_VALUE_LENGTH = 80


def format_definition_changes(old: Mapping[str, Any], new: Mapping[str, Any]) -> list[str]:
    """Returns a line for each field and file that differs, such as ``seed: 0 -> 1``."""
    return [
        *_field_changes("", {**old, CODE_FIELD: None}, {**new, CODE_FIELD: None}),
        *_file_changes(old.get(CODE_FIELD), new.get(CODE_FIELD)),
    ]


def _field_changes(path: str, old: Any, new: Any) -> Iterator[str]:
    if isinstance(old, Mapping | None) and isinstance(new, Mapping | None) and (old or new):
        for name in {**(new or {}), **(old or {})}:
            values = ((each or {}).get(name) for each in (old, new))
            yield from _field_changes(f"{path}.{name}".lstrip("."), *values)
    elif not _is_same(old, new):
        if isinstance(old, list) and isinstance(new, list) and len(old) != len(new):
            items = [f"- {format_value(each)}" for each in old if each not in new]
            items += [f"+ {format_value(each)}" for each in new if each not in old]
            if items:
                yield f"{path}: {', '.join(items)}"
                return
        texts = format_value(old), format_value(new)
        if isinstance(old, list) and isinstance(new, list) and len(texts[0]) > _MAX_VALUE_LENGTH:
            pairs = enumerate(zip(old, new, strict=False))
            yield from (line for n, pair in pairs for line in _field_changes(f"{path}.{n}", *pair))
        else:
            yield f"{path}: {' -> '.join(texts if len({*texts}) > 1 else map(repr, (old, new)))}"


def _is_same(old: Any, new: Any) -> bool:
    """Unlike ``==``, tells 1 from 1.0, which mean different things to some estimators."""
    return bool(old == new and (type(old) is type(new) or not old))


def _file_changes(old: Any, new: Any) -> Iterator[str]:
    old, new = (each if isinstance(each, Mapping) else {} for each in (old, new))
    for name in sorted({*old, *new}):
        if old.get(name) != new.get(name):
            action = "is new" if name not in old else "changed" if name in new else "is unused"
            yield f"{name} {action}"


def format_value(value: Any) -> str:
    """Formats a value of a definition, with numbers as short as they can be."""
    if isinstance(value, list):
        return f"[{', '.join(map(format_value, value))}]"
    if isinstance(value, float) and float(text := f"{value:g}") == value:
        return text.replace("e+0", "e").replace("e+", "e")
    return "(not set)" if value is None else str(value)
