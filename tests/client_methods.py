"""Writes what clients know of the operations, and its stub for editors. Run by ``make docs``."""

from __future__ import annotations

import inspect
import json
import re
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import MISSING, asdict, fields, replace
from pathlib import Path
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from tests.support.paths import ROOT
from tondo.app.api.registry import all_operations
from tondo.app.client.declarations import OPERATIONS_FILE, Declaration, Parameter
from tondo.app.client.signatures import method_docstring, method_signature
from tondo.app.models.runs.operations import Search, Training
from tondo.app.models.runs.service.backtesting.options import Backtest
from tondo.app.operations.declaring import AnyOperation, Page, file_fields, is_body_model
from tondo.app.operations.fields import Accepts, Internal, Option
from tondo.app.operations.requests import Written

STUB_FILE = ROOT / "app/client/methods.pyi"
PARTS_OF_CALLS = (Backtest, Search, Training, Written)
_FILE_TYPES = {"code": "str | Path | None", "file": "str | Path"}
_OPTION_TYPES = {"bool", "bool | None", "float", "int", "str", "Sequence[str]"}
_STUB_HEAD = '''"""The methods that operations declare. Written by ``make docs``: do not edit."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import date, datetime
from pathlib import Path
from typing import Any, Literal, TypedDict, Unpack

from tondo.app.client.arguments import DurationLike, TimeRangeLike, TimestampLike, VersionLike
from tondo.app.client.display import Listing
from tondo.app.client.feature_arguments import FeatureSelection
from tondo.features.definitions.labels import Label
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import Definition, FeatureService, FeatureView
from tondo.training.canvas import CanvasModel
'''


def _markers(annotation: Any) -> Iterator[Any]:
    """The metadata of a type, also inside a union."""
    if get_origin(annotation) is Annotated:
        yield from annotation.__metadata__
    elif get_origin(annotation) in (Union, UnionType):
        yield from (marker for each in get_args(annotation) for marker in _markers(each))


def _type_text(annotation: Any, results: set[type] | None = None) -> str:
    """Spells a parameter's type, or a result's if ``results`` collects the classes in it."""
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Literal:
        return f"Literal[{', '.join(map(json.dumps, arguments))}]"
    if origin is Annotated:
        return _type_text(arguments[0], results)
    parts = [_type_text(each, results) for each in arguments]
    if origin in (Union, UnionType):
        return " | ".join(parts)
    if origin:
        name = "Mapping" if origin is dict else "Sequence"
        return f"{origin.__name__ if results is not None else name}[{', '.join(parts)}]"
    if is_body_model(annotation):
        return "Mapping[str, Any]"
    if annotation in (NoneType, Page):
        return "str" if annotation is Page else "None"
    if annotation.__module__.startswith("tondo."):
        if results is None:
            return "Any"
        results.add(annotation)
    return annotation.__name__


def _parameter(name: str, field: FieldInfo, place: str, in_path: bool = False) -> Parameter:
    markers = [*_markers(field.annotation), *field.metadata]
    by_class = {type(each): each for each in markers}
    plain_type, accepts = _type_text(field.annotation), by_class.get(Accepts)
    python_type = accepts.type if accepts else plain_type
    if place == "file":
        python_type = _FILE_TYPES.get(name, "Any")
    if field.default is None and not python_type.endswith(("None", "Any")):
        python_type += " | None"
    parameter = Parameter(
        name,
        "internal" if Internal in by_class else "keyword",
        field.alias or name,
        place,
        python_type,
        accepts.conversion if accepts else "",
        field.is_required(),
        None if field.is_required() else field.default,
        field.description or "",
    )
    if python_type.endswith("None") or place == "file":  # which stands for the default
        parameter = replace(parameter, default=None)
    if field.annotation is Written:
        return replace(parameter, kind="format", type="str | None", default=None)
    if in_path or parameter.kind == "internal":
        return parameter
    return replace(parameter, option=_option(parameter, field.annotation, markers))


def _option(parameter: Parameter, annotation: Any, markers: Sequence[Any]) -> dict[str, Any]:
    """How a command takes the parameter, or nothing if only the command itself can say."""
    name = _type_text(annotation)
    name = name if name == "bool | None" else name.removesuffix(" | None")
    option: dict[str, Any] = {"type": "str" if name == "int | str" else name}
    if parameter.type == _FILE_TYPES["code"]:
        option["type"] = "Path"
    elif get_origin(annotation) is Literal:
        option = {"type": "str", "choices": [each for each in get_args(annotation) if each]}
    elif option["type"] not in _OPTION_TYPES or parameter.place == "file":
        return {}
    option["flags"] = "--" + re.sub(r"_|(?=[A-Z])", "-", parameter.key).lower()
    for each in markers:
        if isinstance(each, Option):
            option |= {key: value for key, value in asdict(each).items() if value}
        bounds = {"min": getattr(each, "ge", None), "max": getattr(each, "le", None)}
        option |= {key: bound for key, bound in bounds.items() if bound is not None}
    return option


def _fields(model: type[BaseModel]) -> list[Parameter]:
    files = set(file_fields(model))
    items = model.model_fields.items()
    return [_parameter(name, each, "file" if name in files else "field") for name, each in items]


def _available_parameters(operation: AnyOperation, whole_body: bool) -> dict[str, Parameter]:
    parameters = []
    for name, part in operation.parts.items():
        if is_body_model(part.annotation) and not whole_body:
            parameters += _fields(part.annotation)
        else:
            default = ... if part.default is part.empty else part.default
            field = FieldInfo.from_annotated_attribute(part.annotation, default)
            parameters.append(_parameter(name, field, "argument", f"{{{name}}}" in operation.path))
    if operation.writes_file:
        is_required = operation.signature.parameters["out"].default is inspect.Parameter.empty
        parameters.append(Parameter("out", type="str | Path", is_required=is_required, default=""))
    return {each.name: each for each in parameters}


def _declare(operation: AnyOperation, results: set[type]) -> tuple[str, Declaration]:
    method, items, key = re.fullmatch(r"(\w+)\((.*)\)(?: -> (\w+))?", operation.python).groups("")
    positional, _, renamed = items.partition(", *, ")
    sources = re.findall(r"(\w+)(?:, |$)", positional)
    available = _available_parameters(operation, whole_body=operation.route.body in sources)
    parameters = []
    for text, kind in ((positional, "positional"), (renamed, "keyword")):
        for star, name, source in re.findall(r"(\*?)(\w+)(?:=(\w+))?", text):
            each = available.pop(source or name)
            each = replace(each, kind="several", type="str") if star else replace(each, kind=kind)
            parameters.append(replace(each, name=name))
    parameters += available.values()
    kinds = ["positional", "several", "keyword", "internal", "format"]
    parameters.sort(key=lambda each: kinds.index(each.kind))
    returns = "None" if key == "None" else "str"
    if not key:
        returns = _type_text(operation.signature.return_annotation, results)
    if returns.startswith("list[") and returns != "list[str]" and not method.startswith("_"):
        returns = "Listing[" + " | ".join(re.findall(r"list\[(\w+)", returns)) + "]"
    return method, Declaration(
        operation.function.__module__,
        operation.name,
        operation.route,
        parameters,
        "" if method.startswith("_") else inspect.getdoc(operation.function),
        returns,
        key.replace("None", ""),
        operation.is_long_running,
    )


def _declarations() -> tuple[dict[str, Declaration], set[type]]:
    results: set[type] = set()
    methods = [_declare(each, results) for _, each in all_operations() if each.python]
    assert len(dict(methods)) == len(methods), "two operations declare the same method"
    return dict(sorted(methods)), results


def _compact(value: Any) -> dict[str, Any]:
    """A dataclass's fields that differ from their defaults."""
    data = {each.name: (getattr(value, each.name), each.default) for each in fields(value)}
    if isinstance(value, Parameter) and value.key == value.name:
        del data["key"]
    return {
        name: item
        for name, (item, default) in data.items()
        if item != default
        and (item or default is not MISSING)
        and (item != [] or name == "default")
    }


def _lines(parameters: Sequence[Parameter]) -> str:
    lines = (f"\n  {json.dumps(_compact(each), ensure_ascii=False)}" for each in parameters)
    return f"[{','.join(lines)}]"


def operations_text() -> str:
    """The methods and the parts of calls as JSON, with a line for each parameter."""
    methods = []
    for name, each in _declarations()[0].items():
        head = _compact(replace(each, route=_compact(each.route), parameters=()))
        text = json.dumps(head, ensure_ascii=False).removesuffix("}")
        methods.append(f'\n "{name}": {text}, "parameters": {_lines(each.parameters)}}}')
    requests = [f'\n "{model.__name__}": {_lines(_fields(model))}' for model in PARTS_OF_CALLS]
    return f'{{"methods": {{{",".join(methods)}}},\n"requests": {{{",".join(requests)}}}}}\n'


def _stub_method(name: str, method: Declaration) -> str:
    parts = ["self"]
    for each in [*method_signature(name, method).parameters.values()][1:]:
        if each.kind is each.KEYWORD_ONLY and not any(part.startswith("*") for part in parts):
            parts.append("*")
        stars = {each.VAR_POSITIONAL: "*", each.VAR_KEYWORD: "**"}.get(each.kind, "")
        annotation = "Unpack[WrittenOptions]" if stars == "**" else each.annotation
        is_simple = isinstance(each.default, NoneType | bool | int | float | str)
        default = f" = {each.default!r}" if is_simple else " = ..."
        parts.append(
            f"{stars}{each.name}: {annotation}{'' if each.default is each.empty else default}"
        )
    text = method_docstring(method)
    body = "..." if name.startswith("_") else '"""' + text + "\n" * ("\n" in text) + '"""'
    body = body.replace("\n", "\n        ").replace("\n        \n", "\n\n")
    return f"    def {name}({', '.join(parts)}) -> {method.returns}:\n        {body}\n"


def _stub_options(name: str, parameters: Sequence[Parameter]) -> str:
    base = "WrittenOptions" if any(each.kind == "format" for each in parameters) else "TypedDict"
    keys = "".join(
        f"    {each.name}: {each.type}\n" for each in parameters if each.kind == "keyword"
    )
    return f"class {name}({base}, total=False):\n{keys}"


def stub_text() -> str:
    """The methods' signatures, and the options that hand-written methods pass on."""
    methods, results = _declarations()
    clients = "".join(path.read_text() for path in ROOT.glob("app/**/client.py"))
    options = {f"{name.title().replace('_', '')}Options": each for name, each in methods.items()}
    text = "\n".join(
        [
            _STUB_HEAD + "".join(f"from {r.__module__} import {r.__name__}\n" for r in results),
            _stub_options("WrittenOptions", _fields(Written)),
            *(
                _stub_options(n, each.parameters)
                for n, each in options.items()
                if f"[{n}]" in clients or f": {n} " in clients
            ),
            "class DeclaredMethods:",
            *(_stub_method(name, each) for name, each in methods.items()),
        ]
    )
    ruff = [str(Path(sys.executable).with_name("ruff")), "--quiet"]
    for command in (["check", "--fix-only", "--select", "I,F401"], ["format"]):
        arguments = [*ruff, *command, "--stdin-filename", str(STUB_FILE)]
        text = subprocess.run(
            arguments, input=text, capture_output=True, text=True, check=True
        ).stdout
    return text


if __name__ == "__main__":
    OPERATIONS_FILE.write_text(operations_text())
    STUB_FILE.write_text(stub_text())
