"""Prints command output as human-readable tables or as stable JSON or YAML."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from typing import Annotated, Any, TypeVar

import orjson
import typer

from tondo.features.values.number_text import format_score

_MAX_RICH_ROWS = 1_000
"""Longer tables are printed as plain lines, since rich takes seconds to measure them."""
_CONTROL_CHARS = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
Row = TypeVar("Row")
Columns = Mapping[str, Callable[[Row], Any]]


class Output(StrEnum):
    """The formats accepted by ``--output``."""

    table = "table"
    json = "json"
    yaml = "yaml"


OutputOption = Annotated[Output, typer.Option("--output", "-o", help="The output format.")]


def show_list(rows: Sequence[Row], columns: Columns[Row], output: Output, *, none: str) -> None:
    """Prints rows in the chosen format. ``none`` is the message to print for an empty table."""
    if output is not Output.table:
        _show_data(list(rows), output)
    elif not rows:
        echo(none)
    else:
        _show_table(rows, columns)


def show_result(data: Any, output: Output, format_text: Callable[[], str]) -> None:
    """Prints a single result as JSON or YAML, or prints ``text()`` for the table format."""
    if output is Output.table:
        echo(format_text())
    else:
        _show_data(data, output)


def echo(text: str) -> None:
    """Prints a message to stdout, escaping control characters."""
    typer.echo(escape_control_chars(text))


def print_note(text: str) -> None:
    """Prints a message to stderr, so that it does not mix with machine-readable output."""
    typer.echo(escape_control_chars(text), err=True)


def confirm(question: str) -> None:
    """Prompts for confirmation on stderr. Raises typer.Abort unless the user answers yes."""
    if not prompt_yes_no(question):
        raise typer.Abort


def prompt_yes_no(question: str) -> bool:
    """Prompts on standard error and returns whether the user answered yes."""
    typer.echo(escape_control_chars(f"{question} [y/N]: "), err=True, nl=False)
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def escape_control_chars(text: str) -> str:
    """Escapes terminal control characters and bidirectional overrides in a string."""
    return _CONTROL_CHARS.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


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

    return yaml.safe_dump(to_json_types(data), sort_keys=False, allow_unicode=True).rstrip()


def format_json(data: Any) -> str:
    """Formats data as indented JSON."""
    options = orjson.OPT_INDENT_2 | orjson.OPT_NON_STR_KEYS
    text = orjson.dumps(data, option=options, default=str).decode()
    return _CONTROL_CHARS.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def to_json_types(data: Any) -> Any:
    """Converts data to plain JSON types: lists, dicts and scalars."""
    return orjson.loads(orjson.dumps(data, option=orjson.OPT_NON_STR_KEYS, default=str))


def format_short_time(timestamp: str | None) -> str:
    """Shortens an RFC 3339 UTC timestamp to whole seconds for display. None becomes "-"."""
    return f"{timestamp[:19].replace('T', ' ')}Z" if timestamp else "-"


def _show_data(data: Any, output: Output) -> None:
    typer.echo(format_json(data) if output is Output.json else format_yaml(data))


def _show_table(rows: Sequence[Row], columns: Columns[Row]) -> None:
    cells = [
        [escape_control_chars(format_cell(getter(row))) for getter in columns.values()]
        for row in rows
    ]
    if sys.stdout.isatty() and len(cells) <= _MAX_RICH_ROWS:
        _show_rich_table(list(columns), cells)
        return
    for line in align_columns([list(columns), *cells]):
        echo(line)


def align_columns(cells: Sequence[Sequence[str]]) -> list[str]:
    """Formats rows as lines with aligned columns, two spaces apart."""
    widths = [max(len(row[i]) for row in cells) for i in range(len(cells[0]))]
    return [
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip()
        for row in cells
    ]


def _show_rich_table(headers: Sequence[str], cells: Sequence[Sequence[str]]) -> None:
    from rich import box
    from rich.console import Console
    from rich.table import Table

    table = Table(box=box.SIMPLE_HEAD, pad_edge=False, padding=(0, 1, 0, 0))
    for index, header in enumerate(headers):
        # Never wrap the first column, because users copy its values into other commands.
        table.add_column(header, no_wrap=index == 0, overflow="fold", min_width=len(header))
    for row in cells:
        table.add_row(*row)
    Console(highlight=False, markup=False).print(table)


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
