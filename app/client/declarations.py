"""What clients and commands know of the operations, without importing them.

An operation's module imports the engines that do its work, but a call over HTTP needs only its
route and its parameters. ``make docs`` copies those into ``operations.json``.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import orjson

from tondo.app.operations.route import Route

if TYPE_CHECKING:
    from tondo.app.operations.declaring import AnyOperation

OPERATIONS_FILE = Path(__file__).with_name("operations.json")


@dataclass(frozen=True, slots=True)
class Parameter:
    """A parameter of a method, and the part of the request that it fills.

    Attributes:
        kind: How it is passed. The client fills in an internal one, and the format takes all
            keywords that are left.
        key: Its name in the request, if that differs.
        place: Whether it is an argument of the operation, a field of its body, or an input file.
        type: Its type in Python.
        conversion: The function in ``app/client/conversions.py`` that makes its JSON value.
        option: The type, flags, metavar and bounds of a command's option for it.
    """

    name: str
    kind: Literal["positional", "several", "keyword", "internal", "format"] = "keyword"
    key: str = ""
    place: Literal["argument", "field", "file"] = "argument"
    type: str = "str"
    conversion: str = ""
    is_required: bool = False
    default: Any = None
    help: str = ""
    option: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Declaration:
    """An operation, as the method that calls it.

    Attributes:
        returns: The type of the method's result.
        key: The key of the operation's result that the method returns instead, if any.
    """

    module: str
    name: str
    route: Route
    parameters: Sequence[Parameter]
    help: str = ""
    returns: str = "None"
    key: str = ""
    is_long_running: bool = False

    def load(self) -> AnyOperation:
        """Imports the operation."""
        operation: AnyOperation = getattr(import_module(self.module), self.name)
        return operation


def method_names() -> list[str]:
    """Returns the names of all methods that call an operation."""
    return [*_read()["methods"]]


@cache
def declaration(method: str) -> Declaration:
    """Returns the operation behind a method."""
    data = _read()["methods"][method]
    parameters = [Parameter(**each) for each in data["parameters"]]
    return Declaration(**{**data, "route": Route(**data["route"]), "parameters": parameters})


def parameters_of(name: str) -> Sequence[Parameter]:
    """Returns the parameters of a method, or the fields of a request that is part of a call."""
    if name in _read()["methods"]:
        return declaration(name).parameters
    return [Parameter(**each) for each in _read()["requests"][name]]


@cache
def _read() -> Any:
    return orjson.loads(OPERATIONS_FILE.read_bytes())
