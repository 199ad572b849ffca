"""Formats the differences between two versions of a resource."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:  # the thin client has no Pydantic
    from tondo.app.catalog.results import FieldDifference

_MAX_LINE_WIDTH = 92
"""Maximum width of a diff line, so that it fits in 100 columns when indented."""


def format_differences(fields: Iterable[FieldDifference]) -> list[str]:
    """Formats field differences for the terminal, splitting long values over three lines.

    The further lines of a value are indented, so that none can pose as another difference.
    """
    return [
        part
        for difference in fields
        for line in _format_difference(difference["field"], difference["old"], difference["new"])
        for part in line.replace("\n", "\n    ").split("\n")
    ]


def _format_difference(name: str, old: Any, new: Any) -> list[str]:
    if old is None or new is None:
        return [
            f"{name}: {_format_value(new)}"
            if old is None
            else f"{name}: {_format_value(old)} -> (removed)"
        ]
    if isinstance(old, list) and isinstance(new, list):
        items = [*(f"- {x}" for x in old if x not in new), *(f"+ {x}" for x in new if x not in old)]
        if items:
            return [f"{name}: {', '.join(items)}"]
    line = f"{name}: {_format_value(old)} -> {_format_value(new)}"
    if len(line) <= _MAX_LINE_WIDTH and "\n" not in line:
        return [line]
    return [f"{name}:", f"  - {_format_value(old)}", f"  + {_format_value(new)}"]


def _format_value(value: Any) -> str:
    return ", ".join(map(str, value)) if isinstance(value, list) else str(value)
