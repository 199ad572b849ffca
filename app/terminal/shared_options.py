"""Options shared by several commands, such as the file format options."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Annotated, Any

import typer

Command = Callable[..., None]


def with_options(argument: str, options: Mapping[str, Any]) -> Callable[[Command], Command]:
    """Returns a decorator that adds CLI options and passes their values as one ``argument``."""

    def decorate(command: Command) -> Command:
        signature = inspect.signature(command, eval_str=True)
        parameters = [param for name, param in signature.parameters.items() if name != argument]
        parameters += [
            inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=option)
            for name, option in options.items()
        ]

        @functools.wraps(command)
        def wrapper(**values: Any) -> None:
            shared_values = {name: values.pop(name) for name in options}
            command(
                **values, **{argument: {n: v for n, v in shared_values.items() if v is not None}}
            )

        wrapper.__signature__ = signature.replace(  # type: ignore[attr-defined]
            parameters=[param.replace(kind=inspect.Parameter.KEYWORD_ONLY) for param in parameters]
        )
        wrapper.__annotations__ = {param.name: param.annotation for param in parameters}
        return wrapper

    return decorate


def _file_format_option(help: str, metavar: str) -> Any:
    panel = "File format"
    return Annotated[str | None, typer.Option(help=help, metavar=metavar, rich_help_panel=panel)]


with_file_format_options = with_options(
    "written",
    {
        "times": _file_format_option(
            "Time zone for naive timestamps, or unit for numeric timestamps (s, ms, us).", "ZONE"
        ),
        "dates": _file_format_option(
            "The field order in dates such as 01/02/25: day-first, month-first or year-first.",
            "ORDER",
        ),
        "decimal": _file_format_option("The decimal separator: . or ,", "CHAR"),
        "encoding": _file_format_option("The encoding of a text file, such as cp1252.", "NAME"),
        "sheet": _file_format_option("The workbook sheet to read.", "NAME"),
    },
)
"""A decorator that adds the file format options to a command."""

ProjectOption = Annotated[
    Path | None,
    typer.Option("--project", help="Read definitions from this directory instead of the catalog."),
]
