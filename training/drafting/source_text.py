"""Formats names and values as Python source."""

from __future__ import annotations

import json
import re
import unicodedata

from tondo.training.drafting.profile.periods import duration_parts

MAX_LINE_WIDTH = 92
"""The length above which a generated line is wrapped."""


def to_feature_name(name: str) -> str:
    """Converts a column name to a feature name: ASCII letters, digits and single underscores."""
    text = unicodedata.normalize("NFKD", name).encode("ascii", "ignore").decode()
    text = re.sub(r"[^A-Za-z0-9]+", "_", text).strip("_")
    return text if text[:1].isalpha() else f"x_{text}".rstrip("_")


def to_literal(value: object) -> str:
    """Formats a string or number as a Python literal."""
    return json.dumps(value, ensure_ascii=False)


def render_column(name: str) -> str:
    """Returns the expression for a column."""
    return f"f.col({to_literal(name)})"


def render_duration(length: int, prefix: str = "f.") -> str:
    """Returns the expression for a duration (µs), such as ``f.days(7)``."""
    count, unit = duration_parts(length)
    return f"{prefix}{unit}({count})"
