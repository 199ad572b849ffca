"""Gives the client's methods the signatures and docstrings that their operations declare."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import wraps
from typing import Any, cast

from tondo.app.client.declarations import Declaration, Parameter, declaration, parameters_of
from tondo.features.system.boundary import boundary

_SELF = inspect.Parameter("self", inspect.Parameter.POSITIONAL_OR_KEYWORD)
_KINDS = {
    "positional": inspect.Parameter.POSITIONAL_OR_KEYWORD,
    "several": inspect.Parameter.VAR_POSITIONAL,
    "keyword": inspect.Parameter.KEYWORD_ONLY,
    "internal": inspect.Parameter.KEYWORD_ONLY,
    "format": inspect.Parameter.VAR_KEYWORD,
}


def declared_method(name: str) -> Callable[..., Any]:
    """Returns the method that calls an operation."""
    operation = declaration(name)
    signature = method_signature(name, operation)

    def method(self: Any, /, *arguments: Any, **keywords: Any) -> Any:
        return self._call(name, signature.bind(self, *arguments, **keywords).arguments)

    method.__name__, method.__qualname__ = name, f"Store.{name}"
    if name.startswith("_"):
        return method
    return _publish(method, signature, method_docstring(operation))


def method_signature(name: str, operation: Declaration) -> inspect.Signature:
    """Returns a declared method's signature. A private one also takes the internal fields."""
    parameters = [p for p in operation.parameters if name.startswith("_") or p.kind != "internal"]
    return inspect.Signature(
        [_SELF, *_python_parameters(parameters)], return_annotation=operation.returns
    )


def method_docstring(operation: Declaration) -> str:
    """Returns a declared method's docstring."""
    arguments = _describe(each for each in operation.parameters if each.kind != "internal")
    return f"{operation.help}\n\nArgs:{arguments}" if arguments else operation.help


def with_options_of[Method: Callable[..., Any]](name: str) -> Callable[[Method], Method]:
    """Shows a declared method's options in place of the ``**options`` that a method passes on.

    The method's docstring must end with its ``Args``.
    """

    def decorate(method: Method) -> Method:
        signature = inspect.signature(method)
        *parameters, _ = signature.parameters.values()
        options = [each for each in parameters_of(name) if each.kind in ("keyword", "format")]
        signature = signature.replace(parameters=[*parameters, *_python_parameters(options)])
        return cast(
            Method, _publish(method, signature, f"{inspect.getdoc(method)}{_describe(options)}")
        )

    return decorate


def _describe(parameters: Iterable[Parameter]) -> str:
    return "".join(f"\n    {each.name}: {each.help}" for each in parameters if each.help)


def _publish(method: Any, signature: inspect.Signature, docstring: str) -> Callable[..., Any]:
    method.__doc__, method.__signature__ = docstring, signature
    guarded = boundary(method)

    @wraps(method)
    def checked(*arguments: Any, **keywords: Any) -> Any:
        try:  # outside the boundary, so that a wrong call fails as it does for any function
            signature.bind(*arguments, **keywords)
        except TypeError as error:
            raise TypeError(f"{method.__qualname__}() {error}") from None
        return guarded(*arguments, **keywords)

    return checked


def _python_parameters(parameters: Sequence[Parameter]) -> Iterator[inspect.Parameter]:
    for index, each in enumerate(parameters):
        kind, later = _KINDS[each.kind], parameters[index:]
        is_required = each.is_required or each.kind in ("several", "format")
        if each.kind == "positional":  # Python allows no default before a required one
            is_required = any(other.is_required and other.kind == each.kind for other in later)
        default = inspect.Parameter.empty if is_required else each.default
        yield inspect.Parameter(each.name, kind, default=default, annotation=each.type)
