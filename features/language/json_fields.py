"""Reads one field of a JSON document."""

from __future__ import annotations

import json
import re
from typing import Any

import orjson

from tondo.features.errors import DefinitionError

_QUOTED = r""""(?:[^"\\]|\\["'\\])*"|'(?:[^'\\]|\\["'\\])*'"""
_STEP = re.compile(rf"\.({_QUOTED})|\[({_QUOTED})\]|\[(-?[0-9]+)\]|\.([^.\[\]\"']+)")
_OTHER_SYNTAX = re.compile(r"[*(){}?,|\\`<>=]|::|//|\s[-+/$]|^\s|\s$|^[$@#]$")
"""Syntax from JSONPath, jq, JMESPath or SQL, which is not allowed in an unquoted key."""
JsonPath = list[tuple[str, int | None]]
"""Each step as a key of an object and, if it is a number, as an index of an array."""


def parse_path(path: str) -> JsonPath:
    """Parses a path such as ``a.b[0]``, with or without ``$.``. Raises DefinitionError."""
    if path.startswith("/"):
        raise DefinitionError(
            f"json_field({path!r}): JSON pointers are not supported",
            f"Write {path[1:].replace('/', '.')!r}, or '[\"{path}\"]' for a key with slashes.",
        )
    steps = (
        path[1:] if path.startswith(("$.", "$[")) else path if path.startswith("[") else f".{path}"
    )
    matches = _STEP.findall(steps)
    if _STEP.sub("", steps) or any(_OTHER_SYNTAX.search(bare) for *_, bare in matches):
        raise DefinitionError(
            f"json_field({path!r}): invalid path",
            "Name one field, as in 'a.b' or 'items[0].price'. Quote a key that has symbols, as in "
            """'a."http.status"'. Functions, filters, slices and wildcards are not supported.""",
        )
    keys = [
        index or bare or re.sub(r"\\(.)", r"\1", (dotted or bracketed)[1:-1])
        for dotted, bracketed, index, bare in matches
    ]
    return [(key, int(key) if re.fullmatch("-?[0-9]{1,18}", key) else None) for key in keys]


def read_field(text: str, path: JsonPath) -> str | None:
    """Returns a string field as it is, and any other as JSON. None if missing or invalid."""
    try:
        value = _follow(orjson.loads(text), path)
        if isinstance(value, float) and abs(value) >= 2**63:  # orjson rounds long integers
            return json.dumps(_follow(json.loads(text), path))
        return value if value is None or isinstance(value, str) else _format(value)
    except ValueError, RecursionError:
        return None


# Unlike orjson's, its format of floats does not change between releases.
_format = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


def _follow(value: Any, path: JsonPath) -> Any:
    for key, index in path:
        if isinstance(value, dict):
            value = value.get(key)
        elif isinstance(value, list) and index is not None and -len(value) <= index < len(value):
            value = value[index]
        else:
            return None
    return value
