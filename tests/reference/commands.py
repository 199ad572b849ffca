"""The page of commands, with their arguments and options."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import typer

from tests.reference.markdown import inline, split_docstring, table
from tondo.app.cli import app
from tondo.app.command_tree import SECTIONS

_PLACEHOLDERS = {"int": "N", "float": "NUMBER", "path": "PATH", "str": "TEXT"}


def sections() -> Iterator[str]:
    """The commands in the order of ``tondo --help``."""
    root = typer.main.get_command(app)
    context = root.context_class(root)
    for title, names in SECTIONS.items():
        yield f"## {title}\n"
        for name in names:
            yield from _command(f"tondo {name}", root.commands[name], context)


def _command(name: str, command: Any, context: Any) -> Iterator[str]:
    yield f"{'###' if name.count(' ') == 1 else '####'} {name}\n"
    parameters = [each for each in command.params if not each.hidden]
    arguments = [each for each in parameters if each.param_type_name == "argument"]
    if getattr(command, "invoke_without_command", True):
        options = ["[OPTIONS]"] if len(arguments) < len(parameters) else []
        yield f"```text\n{' '.join([name, *map(_usage, arguments), *options])}\n```\n"
    yield from split_docstring(command.help)[0]
    if parameters:
        head = ("argument or option" if arguments else "option", "meaning")
        yield table("", head, (_parameter(each, context) for each in parameters))
    for word, inner in getattr(command, "commands", {}).items():
        if not inner.hidden:
            yield from _command(f"{name} {word}", inner, context)


def _usage(argument: Any) -> str:
    word = argument.metavar or argument.name.upper()
    word += "..." if argument.nargs == -1 and "..." not in word else ""
    return word if argument.required or "[" in word else f"[{word}]"


def _parameter(parameter: Any, context: Any) -> tuple[str, str]:
    is_argument = parameter.param_type_name == "argument"
    usage = _usage(parameter).strip("[]") if is_argument else parameter.get_help_record(context)[0]
    default, meaning = parameter.default, inline(parameter.help)
    if parameter.required and not is_argument:
        meaning += " Required."
    if parameter.multiple:
        meaning += " Can be repeated."
    if default is True:
        meaning += " On by default."
    elif default is not False and default not in (None, "", (), []):
        meaning += f" Default: `{getattr(default, 'value', default)}`."
    if match := re.fullmatch(r"(.*) <(.*)>", usage):
        choices = ", ".join(f"`{each}`" for each in match[2].split("|"))
        meaning += f" One of {choices}." if "|" in match[2] else ""
        usage = f"{match[1]} {_PLACEHOLDERS.get(match[2].split()[0], 'VALUE')}"
    return f"`{usage.replace('|', ' or ')}`", meaning
