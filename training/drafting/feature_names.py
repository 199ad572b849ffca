"""Derives the names of features and variables from those of columns and tables."""

from __future__ import annotations

import re
import unicodedata


def to_feature_name(name: str) -> str:
    """Converts a column name to a feature name: ASCII letters, digits and single underscores."""
    text = unicodedata.normalize("NFKD", name).encode("ascii", "ignore").decode()
    text = re.sub(r"[^A-Za-z0-9]+", "_", text).strip("_")
    return text if text[:1].isalpha() else f"x_{text}".rstrip("_")
