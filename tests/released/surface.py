"""Prints the public surface as JSON; see README.md.

Each name has a list of what it accepts: parameters, options, fields or keys. An optional one ends
with ``?``, and ``NAME=VALUE?`` is one of a fixed set of values. As in Python, parameters before
``*`` can be passed by position.
"""

from __future__ import annotations

import enum
import inspect
import json
import os
import re
import typing
from collections.abc import Iterator, Mapping
from importlib import import_module
from tempfile import TemporaryDirectory
from typing import Any

from tests.released import internals

Names = dict[str, list[str]]

PACKAGES = ("tondo", "tondo.features", "tondo.features.preparing", "tondo.training")
DOCUMENTED = {
    "tondo.features.durations": ("DAY",),
    "tondo.features.findings": ("Finding", "FindingError"),
    "tondo.training.canvas": ("CanvasModel", "Gates", "Resources", "Spine", "TimeSplit"),
    "tondo.training.gallery": ("Metric",),
    "tondo.training.steps": ("assemble", "evaluate", "fit", "prepare", "train"),
}
"""Names outside those packages' ``__all__`` that the documentation or the examples use."""
DOCUMENTED_MEMBERS = {
    "backtest": ("periods", "predictions"),
    "change": ("apply", "is_empty", "planned"),
    "comparison": ("to_pandas",),
    "context": ("folder", "frame", "model"),
    "context.frame": ("is_refit",),
    "dataset": ("frame", "test", "train", "validate"),
    "dataset.test": ("label", "matrix"),
    "listing": ("to_arrow", "to_pandas"),
    "run": (
        *("explanations", "fitted_model", "importances", "inputs", "predictions", "segments"),
        "trials",
    ),
}
"""Members of what the methods of ``Store`` return, and of the arguments of a training step."""
GATEWAY_CONFIG = {
    "providers": {"NAME": {"schema": "echo"}},
    "models": {"NAME": {"targets": [{"provider": "NAME", "model": "echo"}]}},
    "prices": {"NAME": {"input_usd_per_million": 1, "output_usd_per_million": 1}},
    "projects": {"NAME": {"usd_per_month": 1}},
    "features": {"base_url": "https://features.example.com"},
    "policies": {
        "NAME": {
            "steps": [
                {"step": "pii"},
                {"step": "entities"},
                {"step": "topics", "topics": {"NAME": ["An example"]}},
            ]
        }
    },
}
"""A configuration with every section, so that the gateway looks for all of its keys."""


def surface() -> dict[str, Names]:
    """The names of each kind, with what they accept."""
    routes = [*internals.service_routes(), *internals.gateway_routes()]
    resources = internals.resource_schemas()
    return {
        "commands": dict(_commands(internals.command_tree(), "tondo")),
        "python": dict(_python()),
        "routes": {route: [] for route in routes} | dict(_control_api()),
        "resources": {kind: sorted(set(_fields(s, s))) for kind, s in resources.items()},
        "settings": {key: [f"{name}?"] for name, key in internals.setting_variables().items()},
        "gateway": _gateway_keys(),
        "parameters": {
            framework: sorted(f"{name}?" for name in names)
            for framework, names in internals.model_parameters().items()
        },
    }


def _optional(name: str, is_required: bool) -> str:
    return name if is_required else f"{name}?"


def _commands(command: Any, name: str) -> Iterator[tuple[str, list[str]]]:
    """Hidden options are left out: only Tondo's own jobs use them."""
    accepted, position = [], 0
    for parameter in command.params:
        if parameter.param_type_name == "option" and parameter.hidden:
            continue
        spellings = [*parameter.opts, *parameter.secondary_opts]
        if parameter.param_type_name == "argument":
            position += 1
            spellings = [f"ARG{position}"]
        accepted += [_optional(spelling, parameter.required) for spelling in spellings]
        accepted += [f"{spellings[0]}={each}?" for each in _choices(parameter)]
        if parameter.multiple or parameter.nargs == -1:
            accepted.append(f"{spellings[0]}...?")
    yield name, sorted(accepted)
    for word, subcommand in getattr(command, "commands", {}).items():
        yield from _commands(subcommand, f"{name} {word}")


def _choices(parameter: Any) -> list[str]:
    annotation = parameter.type_descriptor.annotation
    choices = []
    for kind in (annotation, *typing.get_args(annotation)):
        if isinstance(kind, enum.EnumType):
            choices += [str(each.value) for each in kind]
        elif typing.get_origin(kind) is typing.Literal:
            choices += typing.get_args(kind)
    return choices


def _python() -> Iterator[tuple[str, list[str]]]:
    exported = {package: import_module(package).__all__ for package in PACKAGES}
    for module, names in (exported | DOCUMENTED).items():
        for name in names:
            value = getattr(import_module(module), name)
            # These come from tondo.open() and tondo.load(); programs do not construct them.
            yield f"{module}.{name}", [] if name in ("LocalModel", "Store") else _parameters(value)
            if inspect.isclass(value):
                yield from _members(value, f"{module}.{name}")
    remote, store = internals.remote_class(), import_module("tondo").Store
    for name, parameters in _members(remote, "tondo.connect()"):
        if hasattr(store, name.rpartition(".")[2]):
            yield name, parameters
    for path, cls in internals.unexported_classes().items():
        for name, parameters in _members(cls, path):
            if name.rpartition(".")[2] in DOCUMENTED_MEMBERS[path]:
                yield name, parameters


def _members(cls: type[Any], path: str) -> Iterator[tuple[str, list[str]]]:
    """Public methods, properties and fields, except those of library base classes."""
    bases = [base for base in cls.__mro__ if base.__module__.startswith("tondo")]
    names = {name for base in bases for name in (*vars(base), *inspect.get_annotations(base))}
    for name in sorted(name for name in names if not name.startswith("_")):
        member = getattr(cls, name, None)
        parameters = _parameters(member) if inspect.isroutine(member) else []
        yield f"{path}.{name}", [each for each in parameters if each != "self"]


def _parameters(function: Any) -> list[str]:
    try:
        parameters = inspect.signature(function).parameters.values()
    except TypeError, ValueError:  # not callable, or written in C
        return []
    names = []
    for parameter in () if isinstance(function, enum.EnumType) else parameters:
        if parameter.kind is parameter.VAR_POSITIONAL:
            names += ["*args?", "*"]
            continue
        if parameter.kind >= parameter.KEYWORD_ONLY and "*" not in names:
            names.append("*")
        if parameter.kind is parameter.VAR_KEYWORD:
            names += _keywords(parameter)
        else:
            names.append(_optional(parameter.name, parameter.default is parameter.empty))
    return names


def _keywords(parameter: inspect.Parameter) -> list[str]:
    """The file format's options for ``**written``, or else any."""
    if parameter.name == "written":
        return [f"{name}?" for name in internals.file_format_options()]
    return ["**kwargs?"]


def _control_api() -> Iterator[tuple[str, list[str]]]:
    document = internals.control_api_app().openapi()
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            accepted = [
                _optional(f"{each['in']}.{each['name']}", each.get("required", False))
                for each in operation.get("parameters", ())
                if each["in"] != "path"
            ]
            body = operation.get("requestBody", {}).get("content", {}).get("application/json", {})
            accepted += _fields(body.get("schema", {}), document, "body")
            # Clients never see the names of path parameters.
            yield f"{method.upper()} {re.sub(r'{[^}]+}', '{}', path)}", sorted(set(accepted))


def _fields(
    schema: Mapping[str, Any], root: Mapping[str, Any], path: str = "spec"
) -> Iterator[str]:
    """The paths of all fields in a JSON Schema, and the values of enumerations."""
    if "$ref" in schema:
        target: Any = root
        for part in schema["$ref"].split("/")[1:]:
            target = target[part]
        schema = target
    yield from (f"{path}={value}?" for value in schema.get("enum", ()))
    for name, field in schema.get("properties", {}).items():
        yield _optional(f"{path}.{name}", name in schema.get("required", ()))
        yield from _fields(field, root, f"{path}.{name}")
    inner = [*schema.get("anyOf", ()), schema.get("items"), schema.get("additionalProperties")]
    for each in inner:
        if isinstance(each, dict):
            yield from _fields(each, root, path)


def _gateway_keys() -> Names:
    sections: dict[str, set[str]] = {}
    for section, key in internals.gateway_config_keys(GATEWAY_CONFIG):
        sections.setdefault(re.sub(r"\[\d+]|\.\d+", "", section), set()).add(f"{key}?")
    return {section: sorted(keys) for section, keys in sections.items()}


def as_json(names_by_kind: Mapping[str, Names]) -> str:
    """JSON with one name on each line."""
    blocks = []
    for kind, names in sorted(names_by_kind.items()):
        lines = (f"  {json.dumps(name)}: {json.dumps(names[name])}" for name in sorted(names))
        blocks.append(f' "{kind}": {{\n' + ",\n".join(lines) + "\n }")
    return "{\n" + ",\n".join(blocks) + "\n}"


if __name__ == "__main__":
    with TemporaryDirectory() as home:
        os.environ["TONDO_HOME"] = home
        print(as_json(surface()))
