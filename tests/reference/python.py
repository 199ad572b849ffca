"""The pages of the Python API, with signatures and docstrings."""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Iterator
from typing import Any

import tondo
import tondo.features
import tondo.training
from tests.reference.markdown import split_docstring, table

_MAX_WIDTH = 80
_HIDDEN_METHODS = {"with_stored_names"}
_PUBLIC_METHODS = {
    "Aggregation": ("by", "including_request", "over", "where"),
    "FeatureView": ("as_", "test"),
    "LocalModel": ("close", "describe", "predict", "predict_frame", "predict_raw"),
    "RequestView": ("test",),
    "Source": ("from_frame",),
    "TrainingSet": ("table",),
}
"""Documented names must stay compatible, so internal methods are not listed."""


def store() -> Iterator[str]:
    """The package ``tondo``."""
    yield from _entries(
        "Open, connect and load", tondo, ("open", "connect", "init", "load", "LocalModel")
    )
    yield from _entries("Methods of a store", tondo.Store, _methods(tondo.Store), "store.")


def features() -> Iterator[str]:
    """The package ``tondo.features``."""
    names = tondo.features.__all__
    errors = [name for name in names if _is_error(getattr(tondo.features, name))]
    classes = [name for name in names if name[0].isupper() and name not in errors]
    yield from _entries("Classes", tondo.features, classes)
    yield from _entries("Functions", tondo.features, [name for name in names if name[0].islower()])
    yield from _entries("Errors", tondo.features, errors)


def training() -> Iterator[str]:
    """The package ``tondo.training``."""
    names = tondo.training.__all__
    yield from _entries("Classes", tondo.training, [name for name in names if name[0].isupper()])
    yield from _entries("Functions", tondo.training, [name for name in names if name[0].islower()])


def _is_error(thing: Any) -> bool:
    return inspect.isclass(thing) and issubclass(thing, Exception)


def _methods(owner: type) -> list[str]:
    """The public methods, without aliases."""
    methods = inspect.getmembers(owner, inspect.isfunction)
    names = [name for name, method in methods if method.__name__ == name and name[0] != "_"]
    return [name for name in names if name not in _HIDDEN_METHODS]


def _entries(title: str, owner: Any, names: Iterable[str], prefix: str = "") -> Iterator[str]:
    yield f"## {title}\n"
    for name in names:
        thing = getattr(owner, name)
        yield from _entry("###", prefix + name, thing)
        for method in _PUBLIC_METHODS.get(name, ()):
            yield from _entry("####", f"{name}.{method}", getattr(thing, method))


def _entry(level: str, name: str, thing: Any) -> Iterator[str]:
    yield f"{level} {name}\n"
    if not _is_error(thing) and (signature := _signature(name, thing)):
        yield f"```pyi\n{signature}\n```\n"
    paragraphs, fields = split_docstring(inspect.getdoc(thing))
    yield from paragraphs
    if fields:
        yield table("", ("argument", "meaning"), ((f"`{n}`", text) for n, text in fields.items()))


def _signature(name: str, thing: Any) -> str:
    """The signature, or "" for a class that has no constructor of its own."""
    try:
        signature = inspect.signature(thing)
    except ValueError:
        return ""
    parts = []
    for each in signature.parameters.values():
        if each.kind is each.KEYWORD_ONLY and not any(part.startswith("*") for part in parts):
            parts.append("*")
        if each.name != "self" and each.name[0] != "_":
            parts.append(_parameter(each))
    has_result = not inspect.isclass(thing) and signature.return_annotation is not signature.empty
    result = f" -> {signature.return_annotation}" if has_result else ""
    line = f"{name}({', '.join(parts)}){result}"
    if len(line) <= _MAX_WIDTH:
        return line
    return "\n".join([f"{name}(", *(f"    {part}," for part in parts), f"){result}"])


def _parameter(parameter: inspect.Parameter) -> str:
    stars = {parameter.VAR_POSITIONAL: "*", parameter.VAR_KEYWORD: "**"}.get(parameter.kind, "")
    text = stars + parameter.name
    if parameter.annotation is not parameter.empty:
        text += f": {parameter.annotation}"
    if parameter.default is parameter.empty:
        return text
    default = repr(parameter.default)
    if len(default) > _MAX_WIDTH / 2:
        default = f"{type(parameter.default).__name__}()"
    return f"{text} = {'...' if '<' in default or default == 'Ellipsis' else default}"
