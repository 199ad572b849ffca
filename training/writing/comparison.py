"""Compares definitions and models by what is stored of them."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import fields, is_dataclass, replace
from datetime import UTC, datetime
from pathlib import PurePath
from typing import Any

import numpy as np

from tondo.features.definitions.serial import to_data
from tondo.features.definitions.views import Definition
from tondo.features.durations import as_duration
from tondo.training.canvas import CODE_FIELDS, CanvasModel
from tondo.training.definition.metrics import Metric


def is_equal(a: Any, b: Any) -> bool:
    """Whether two values are equal in type, order and content. NaN equals NaN, but 1 is not 1.0."""
    return a is b or _to_json(a) == _to_json(b)


def _to_json(value: Any) -> str:
    return json.dumps(_with_json_keys(value), default=_encode)


def _with_json_keys(value: Any) -> Any:
    """A model's parameters can have keys that JSON lacks, such as NumPy's integers."""
    if isinstance(value, Mapping):
        return {_to_json(key): _with_json_keys(item) for key, item in value.items()}
    return [*map(_with_json_keys, value)] if isinstance(value, list | tuple) else value


def _encode(value: Any) -> Any:
    if (data := to_data(value)) is not value or (data := as_duration(value)) is not value:
        return data
    if isinstance(value, np.generic | np.ndarray):
        return value.tolist()
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, datetime) and value.tzinfo:
        return datetime.isoformat(value.astimezone(UTC))  # without the nanoseconds of pandas
    if isinstance(value, set | frozenset):
        return sorted(value, key=repr)
    if is_dataclass(value):
        return [type(value).__name__, *(getattr(value, each.name) for each in fields(value))]
    return str(value) if isinstance(value, PurePath) else repr(value)


def changed_field(a: Any, b: Any) -> str:
    """Returns the first field that differs, or ""."""
    ignored = ("services", *CODE_FIELDS) if isinstance(a, CanvasModel) else ()
    if isinstance(a, CanvasModel) and a.custom_metrics:  # their functions are copies
        a, b = (replace(each, **each.map_metrics(Metric.without_code)) for each in (a, b))
    names = (each.name for each in fields(a) if each.compare and each.name not in ignored)
    name = next((n for n in names if not is_equal(getattr(a, n), getattr(b, n))), "")
    return {"keys": "key", "types": "type"}.get(name, name)


def kind_name(definition: Definition) -> str:
    """Returns the word for a definition's class, such as "view"."""
    return type(definition).__name__.removeprefix("Feature").removeprefix("Request").lower()


def describe(value: Definition | CanvasModel) -> str:
    """Names a definition or a model in a message."""
    if isinstance(value, CanvasModel):
        return f"model {value.family!r}"
    return f"{kind_name(value)} {value.name!r}"
