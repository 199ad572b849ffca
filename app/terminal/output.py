"""Prints command output as human-readable tables or as stable JSON or YAML."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from typing import Annotated, Any

import typer

from tondo.app.terminal.text import (
    align_columns,
    escape_control_chars,
    format_cell,
    format_json,
    format_yaml,
    one_line,
)

_MAX_RICH_ROWS = 1_000
"""Longer tables are printed as plain lines, since rich takes seconds to measure them."""
type Columns[Row] = Mapping[str, Callable[[Row], Any]]


class Output(StrEnum):
    """The formats accepted by ``--output``."""

    table = "table"
    json = "json"
    yaml = "yaml"


OutputOption = Annotated[Output, typer.Option("--output", "-o", help="The output format.")]


def show_list[Row](
    rows: Sequence[Row], columns: Columns[Row], output: Output, *, none: str
) -> None:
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


def _show_data(data: Any, output: Output) -> None:
    typer.echo(format_json(data) if output is Output.json else format_yaml(data))


def _show_table[Row](rows: Sequence[Row], columns: Columns[Row]) -> None:
    cells = [[one_line(format_cell(getter(row))) for getter in columns.values()] for row in rows]
    if sys.stdout.isatty() and len(cells) <= _MAX_RICH_ROWS:
        _show_rich_table([*map(one_line, columns)], cells)
        return
    for line in align_columns([list(columns), *cells]):
        echo(line)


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
    Console(highlight=False, markup=False, emoji=False).print(table)
