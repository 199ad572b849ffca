"""Describes a model's fields as readable JSON data that is the same on every machine."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping, Set
from dataclasses import fields, is_dataclass
from datetime import UTC, date, datetime, timedelta
from pathlib import Path, PurePath
from typing import Any

import numpy as np

from tondo.features.definitions.views import Definition
from tondo.features.durations import Duration, as_duration, duration
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Expr
from tondo.features.language.feature_text import format_feature
from tondo.features.language.units.quantities import PLAUSIBLE_TIME_RANGE
from tondo.training.canvas import CanvasModel, Spine

_RESOURCE_FIELDS = frozenset({"family", "service", "services", "owner", "description"})
"""Fields that a ModelFamily has outside its definition."""
_DURATION_FIELDS = frozenset(
    {"train", "validate", "test", "half_life", "expires_after", "time_limit"}
    | {"every", "active_within", "label_delay", "within", "after", "wait"}
    | {"ahead", "step", "shortest"}
)
"""Fields in which an integer is a number of µs."""
_FROM_CLOCK = "(computed when training)"


class ModelDescriber:
    """Describes a model, and collects the values that only their source code can describe.

    Attributes:
        functions: The functions and classes among the values.
        has_opaque_values: Whether a value is an object of a type that Tondo does not know.
    """

    def __init__(self, project: Path, *, hides_times: bool = False) -> None:
        """Paths become relative to ``project``. ``hides_times`` is for code that reads a clock."""
        self._project, self._hides_times = str(project), hides_times
        self.functions: list[Callable[..., Any]] = []
        self.has_opaque_values = False

    def describe(self, model: CanvasModel) -> dict[str, Any]:
        """Returns the fields that are not empty, by name."""
        return self._fields(model, _RESOURCE_FIELDS)

    def _fields(self, value: Any, omitted: Set[str] = frozenset()) -> dict[str, Any]:
        data = {}
        for name in (each.name for each in fields(value) if each.name not in omitted):
            each = getattr(value, name)
            if name in _DURATION_FIELDS and isinstance(each, int):
                each = Duration(each) if each else None
            data[name] = self._data(each)
        return {name: each for name, each in data.items() if each not in (None, "", [], {})}

    def _data(self, value: Any) -> Any:
        if isinstance(value, np.generic | np.ndarray):
            value = value.tolist()
        if self._hides_times and _is_time(value):
            return _FROM_CLOCK
        match value:
            case Duration() | timedelta():
                return duration(as_duration(value))
            case None | bool():
                return value
            case int():
                return int(value) if -(2**63) <= value < 2**64 else str(value)
            case float():
                return float(value) if math.isfinite(value) else str(value)
            case str() | PurePath():
                is_in_project = f"{value}/".startswith(f"{self._project}/")
                return str(value).replace(self._project, ".", 1) if is_in_project else str(value)
            case datetime() if value.tzinfo:
                return value.astimezone(UTC).isoformat().replace("+00:00", "Z")
            case date():
                return value.isoformat()
            case Expr() | Aggregation():
                return self._without_times(format_feature(value))
            case Spine():
                windows = {n or "label": each for n, each in value.window_labels().items()}
                data = self._fields(value, {"label"}) | {
                    "label": self._without_times(value.label_text())
                }
                return data | ({"windows": self._data(windows)} if windows else {})
            case Mapping() if value and all(isinstance(each, Expr) for each in value.values()):
                # A list, because the order of a model's columns matters.
                return [f"{name} = {self._data(expr)}" for name, expr in value.items()]
            case Mapping():
                return {str(name): self._data(each) for name, each in value.items()}
            case list() | tuple():
                return [*map(self._data, value)]
            case Set():
                return sorted(map(self._data, value), key=repr)
        return self._object(value)

    def _without_times(self, text: str) -> str:
        if not self._hides_times:
            return text
        return re.sub(
            r"\d+", lambda match: _FROM_CLOCK if _is_time(int(match[0])) else match[0], text
        )

    def _object(self, value: Any) -> Any:
        if isinstance(value, Definition):  # it is a resource of its own
            return f"{type(value).__name__}/{value.name}"
        if is_dataclass(value) and type(value).__module__.startswith("tondo."):
            return self._fields(value)
        if callable(value):
            self.functions.append(value)
        else:
            self.has_opaque_values = True
        return getattr(value, "__qualname__", type(value).__qualname__)


def _is_time(value: Any) -> bool:
    earliest, latest = PLAUSIBLE_TIME_RANGE
    return isinstance(value, date) or (type(value) is int and earliest < value < latest)
