"""Shortens model library errors to a single line."""

from __future__ import annotations

import re

_SOURCE_LOCATION_PATTERN = re.compile(
    r"\[\d\d:\d\d:\d\d\] \S+:\d+: "  # XGBoost: time and source line
    r"|\[ONNXRuntimeError\] : \d+ : \w+ : "
    r"|/\S+:\d+ .*?\) (?=[A-Z])"  # ONNX Runtime: source line and function
    r"| at /\S+\.(?:cpp|hpp|h), line \d+ ?\.?"  # LightGBM: source line
    r"|catboost/\S+:\d+: "  # CatBoost: source line
)
_REPLACEMENTS = {"map::at": "a part of it is missing"}


def summarize_error(error: BaseException) -> str:
    """Returns the first line of an error message, with source locations removed."""
    if isinstance(error, MemoryError):
        return "it needs more memory than the model limit allows"
    first_line = str(error).strip().partition("\n")[0]
    message = _SOURCE_LOCATION_PATTERN.sub("", first_line).strip()
    return _REPLACEMENTS.get(message, message) or type(error).__name__
