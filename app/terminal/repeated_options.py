"""Detects repeated single-value options, for which the parser silently uses the last value."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

import typer


def repeated_option_warnings(command: Any, arguments: Sequence[str]) -> Iterator[str]:
    """Yields a warning for each single-value option that is passed more than once."""
    remaining_args = list(arguments)
    while remaining_args and remaining_args[0] in getattr(command, "commands", {}):
        command = command.commands[remaining_args.pop(0)]
    # Ignore parse errors here. They are reported when the command runs.
    context = typer.Context(command, resilient_parsing=True)
    _, _, parameters = command.make_parser(context).parse_args(remaining_args)
    for option, count in Counter(parameters).items():
        if count > 1 and not option.multiple and not (option.is_flag and not option.secondary_opts):
            name = max(option.opts, key=len)
            takes_list = "," in (option.metavar or "") or name == "--features"
            hint = " Separate several values with commas." if takes_list else ""
            yield f"{name} was passed {count} times; only the last value is used.{hint}"
