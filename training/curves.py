"""Collects the values that steps and trainers log by round or epoch."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import orjson

from tondo.features.errors import BadInput
from tondo.training.results import Curves

_CURVES_FILE = "curves.json"
_LOG_HINT = "Pass single numbers, as in context.log(epoch, loss=0.3)."


class CurveLog:
    """Named curves. A later value for the same step replaces the earlier one."""

    def __init__(self) -> None:
        self._points: dict[str, dict[float, float | None]] = {}

    def add(self, step: Any, values: Mapping[str, Any]) -> None:
        """Adds a point to each named curve. Raises BadInput for anything but single numbers."""
        if (position := _to_number("the step", step)) is None:
            raise BadInput(f"context.log: the step is {step}", _LOG_HINT)
        position = int(position) if position.is_integer() else position
        for name, value in values.items():
            number = _to_number(name, value)
            self._points.setdefault(name, {})[position] = number

    def add_rounds(self, curves: Mapping[str, Sequence[float]]) -> None:
        """Adds a trainer's values, whose rounds count from 1."""
        for name, values in curves.items():
            for step, value in enumerate(values, 1):
                self.add(step, {name: value})

    def extend(self, curves: Curves) -> None:
        """Adds the result of another log's ``data``."""
        for name, points in curves.items():
            self._points.setdefault(name, {}).update(points)

    def data(self) -> Curves:
        """Returns the curves in their JSON form."""
        return {name: sorted(points.items()) for name, points in self._points.items()}


def _to_number(name: str, value: Any) -> float | None:
    """Converts a number, also from NumPy or PyTorch. JSON has no NaN or infinity."""
    if value is None:
        return None
    try:
        if isinstance(value, str | bytes):
            raise TypeError
        number = float(value.item() if hasattr(value, "item") else value)
    except TypeError, ValueError, RuntimeError, OverflowError:
        message = f"context.log: {name} is a {type(value).__name__}, not one number"
        raise BadInput(message, _LOG_HINT) from None
    return number if math.isfinite(number) else None


def write_curves(folder: Path, log: CurveLog) -> None:
    """Saves the curves, if there are any."""
    if curves := log.data():
        folder.mkdir(parents=True, exist_ok=True)
        (folder / _CURVES_FILE).write_bytes(orjson.dumps(curves))


def read_curves(folder: Path) -> Curves:
    """Returns the curves in a run's folder. Earlier releases kept the trainer's in the report."""
    log = CurveLog()
    try:
        if (folder / _CURVES_FILE).exists():
            log.extend(orjson.loads((folder / _CURVES_FILE).read_bytes()))
        else:
            log.add_rounds(orjson.loads((folder / "report.json").read_bytes())["training"]["curve"])
    except OSError, ValueError, KeyError:  # none were logged, or their process was killed
        return {}
    return log.data()
