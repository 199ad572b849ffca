"""Generates the file format arguments for a ``Source`` definition."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from tondo.training.drafting.source_text import MAX_LINE_WIDTH
from tondo.training.drafting.tables import Table


def render_format_options(table: Table) -> list[str]:
    """Returns a table's format options as Python keyword arguments, like ``times="UTC"``."""
    options = []
    for name, value in table.format.given().items():
        text = f"{name}={_to_python_source(value)}"
        if len(text) > MAX_LINE_WIDTH and isinstance(value, Mapping):
            lines = "".join(
                f"        {_to_python_source(k)}: {_to_python_source(v)},\n"
                for k, v in value.items()
            )
            text = f"{name}={{\n{lines}    }}"
        options.append(text)
    return options


def _to_python_source(value: Any) -> str:
    if isinstance(value, Mapping):
        pairs = (f"{_to_python_source(k)}: {_to_python_source(v)}" for k, v in value.items())
        return f"{{{', '.join(pairs)}}}"
    if isinstance(value, tuple):
        return f"[{', '.join(map(_to_python_source, value))}]"
    if value is None:
        return "None"
    # Spellings often differ only in characters that cannot be seen.
    return json.dumps(value, ensure_ascii=False) if value.isprintable() else repr(value)
