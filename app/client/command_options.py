"""Gives commands the options that their operations declare."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Annotated, Any, Literal

import typer

from tondo.app.client.declarations import Parameter, parameters_of

_TYPES: dict[str, Any] = {
    "bool": bool,
    "bool | None": bool,
    "float": float,
    "int": int,
    "Path": Path,
    "Sequence[str]": list[str],
    "str": str,
}

ConfigOption = Annotated[
    Path | None, typer.Option("--config", help="A settings file; overrides the defaults.")
]
ProjectOption = Annotated[
    Path | None,
    typer.Option("--project", help="Read definitions from this directory instead of the catalog."),
]


def with_options[Command: Callable[..., None]](
    request: str, without: Collection[str] = ()
) -> Callable[[Command], Command]:
    """Adds a method's parameters as options, which the command receives in its ``**options``.

    ``request`` can also be a request that is part of a call. Parameters that the command has
    itself are left out.
    """

    def decorate(command: Command) -> Command:
        parameters = [
            each.replace(kind=each.KEYWORD_ONLY)
            for each in inspect.signature(command, eval_str=True).parameters.values()
            if each.kind is not each.VAR_KEYWORD
        ]
        names, declared = [each.name for each in parameters], [*parameters_of(request)]
        if any(each.kind == "format" for each in declared):
            declared += parameters_of("Written")
        index = names.index("output") if "output" in names else len(names)
        parameters[index:index] = (
            _option(each)
            for each in declared
            if each.option and each.name not in (*names, *without)
        )
        command.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
        command.__annotations__ = {each.name: each.annotation for each in parameters}
        return command

    return decorate


def _option(parameter: Parameter) -> inspect.Parameter:
    option, default = parameter.option, parameter.default
    value_type, flags = _TYPES[option["type"]], option["flags"]
    if "choices" in option:
        value_type = Literal[tuple(option["choices"])]
    if option["type"] == "bool | None" and "/" not in flags:
        flags = f"{flags}/--no-{flags.removeprefix('--')}"
    if default in (None, "", []) and not parameter.is_required:
        value_type, default = value_type | None, None
    settings: dict[str, Any] = {name: option.get(name) for name in ("metavar", "min", "max")}
    declaration = typer.Option(*flags.split(), help=parameter.help.replace("`", ""), **settings)
    return inspect.Parameter(
        parameter.name,
        inspect.Parameter.KEYWORD_ONLY,
        default=inspect.Parameter.empty if parameter.is_required else default,
        annotation=Annotated[value_type, declaration],
    )
