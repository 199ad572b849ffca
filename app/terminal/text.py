"""Formats data as text, for commands and for the results of the Python API."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

import orjson

from tondo.features.values.number_text import format_score

_CONTROL_CHARS = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")


def escape_control_chars(text: str) -> str:
    """Escapes terminal control characters and bidirectional overrides in a string."""
    return _CONTROL_CHARS.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


def one_line(text: str) -> str:
    """Also escapes line breaks and tabs, with which a value could pose as another row or column."""
    return escape_control_chars(text).replace("\n", "\\n").replace("\t", "\\t")


def escape_nested(data: Any) -> Any:
    """Escapes control characters in every string value in nested data."""
    if isinstance(data, Mapping):
        return {name: escape_nested(value) for name, value in data.items()}
    if isinstance(data, list):
        return [escape_nested(value) for value in data]
    return escape_control_chars(data) if isinstance(data, str) else data


def format_count(number: int, noun: str) -> str:
    """Formats a count with a pluralized noun, such as ``1 row`` or ``2 rows``."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def format_yaml(data: Any) -> str:
    """Formats data as YAML, preserving key order."""
    import yaml

    data = to_json_types(data)
    # PyYAML would print bidirectional overrides and Unicode's line breaks as they are.
    is_plain = not _CONTROL_CHARS.search(orjson.dumps(data).decode())
    return yaml.safe_dump(data, sort_keys=False, allow_unicode=is_plain).rstrip()


def format_json(data: Any, *, indent: bool = True) -> str:
    """Formats data as JSON, indented or on one line."""
    options = (orjson.OPT_INDENT_2 if indent else 0) | orjson.OPT_NON_STR_KEYS
    text = orjson.dumps(data, option=options, default=str).decode()
    return _CONTROL_CHARS.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def to_json_types(data: Any) -> Any:
    """Converts data to plain JSON types: lists, dicts and scalars."""
    return orjson.loads(orjson.dumps(data, option=orjson.OPT_NON_STR_KEYS, default=str))


def format_short_time(timestamp: str | None) -> str:
    """Shortens an RFC 3339 UTC timestamp to whole seconds for display. None becomes "-"."""
    return f"{timestamp[:19].replace('T', ' ')}Z" if timestamp else "-"


def align_columns(cells: Sequence[Sequence[str]]) -> list[str]:
    """Formats rows as lines with aligned columns, two spaces apart. Each row is one line."""
    cells = [[*map(one_line, row)] for row in cells]
    widths = [max(len(row[i]) for row in cells) for i in range(len(cells[0]))]
    return [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in cells
    ]


def format_cell(value: Any) -> str:
    """Formats a value for a table cell."""
    if value is None:
        return "-"
    if isinstance(value, float):
        return format_score(value)
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, list | tuple | set | frozenset):
        return ", ".join(str(item) for item in value)
    return str(value)
