"""The ``tondo features preview`` command."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.terminal.output import (
    Columns,
    Output,
    OutputOption,
    echo,
    print_note,
    show_list,
    show_result,
)
from tondo.app.terminal.text import one_line

if TYPE_CHECKING:
    from tondo.app.data.features.results.loading import PreviewedColumn

_MAX_CELL_CHARS = 24


def register(features: typer.Typer) -> None:
    """Adds the ``preview`` command to ``tondo features``."""
    features.command()(preview)


@with_options("preview")
def preview(
    file: Annotated[Path, typer.Argument(help="A file, or a folder of files.")],
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Show how a file would be parsed.

    Lists the columns with their types and sample values, and explains any ambiguities. Without
    --source, also suggests a schema and validation rules.
    """
    data = current_client().preview(file, **options)
    if output is not Output.table:
        show_result(data, output, str)
        return
    echo(f"{data['file']}: {data['form']}\n")
    row_count = max((len(column["values"]) for column in data["columns"]), default=0)
    columns: Columns[PreviewedColumn] = {
        "COLUMN": lambda column: column["name"],
        "TYPE": lambda column: column["type"] or "?",
        **{
            f"ROW {row + 1}": partial(_format_cell, row)
            for row in range(min(row_count, options["limit"]))
        },
    }
    show_list(data["columns"], columns, output, none="The file has no columns.")
    for column in data["columns"]:
        if column["why"]:
            print_note(
                f"{one_line(column['name'])}: {column['why']}"
                + (f". {column['hint']}" if column["hint"] else "")
            )
    if data["schema"]:
        echo(f"\n{data['schema']}")
    if data["expect"]:
        echo(f"\n{data['expect']}")


def _format_cell(row_index: int, column: PreviewedColumn) -> str:
    values = column["values"]
    text = "" if row_index >= len(values) or values[row_index] is None else str(values[row_index])
    return text if len(text) <= _MAX_CELL_CHARS else f"{text[: _MAX_CELL_CHARS - 1]}…"
