"""Compares aggregations and expressions as a fingerprint does."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import fields, is_dataclass
from typing import Any

from tondo.features.language.expressions import DurationLit, Lit
from tondo.features.values.frozen import structural_key


def computation_key(node: Any) -> Hashable:
    """Returns a key that ignores how a duration was written: ``days(1)``, ``hours(24)`` or µs.

    Use it to decide which aggregations share storage. Equality tells those spellings apart, so it
    would give different cells to views with the same fingerprint.
    """
    if isinstance(node, DurationLit):
        node = Lit(node.value, node.dtype)
    if is_dataclass(node):
        parts = (getattr(node, each.name) for each in fields(node) if each.compare)
        return type(node).__name__, *map(computation_key, parts)
    if isinstance(node, tuple | list):
        return "list", *map(computation_key, node)
    is_integer = isinstance(node, int) and not isinstance(node, bool)
    key: Hashable = structural_key(int(node) if is_integer else node)
    return key
