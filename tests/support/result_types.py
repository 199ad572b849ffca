"""A pytest plugin that checks each result of an operation or route against its declared type.

mypy cannot see into values that come from JSON or from another process, and OpenAPI publishes the
types. So every test that gets a result in its own process also tests the type.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from functools import cache
from types import FunctionType
from typing import Any

import pytest
from pydantic import TypeAdapter, ValidationError
from pydantic_core import from_json, to_json

_adapter = cache(TypeAdapter)


def mismatches(declared: Any, result: Any) -> list[str]:
    """How a result differs from a type, once it is JSON."""
    text = to_json(result, inf_nan_mode="null", bytes_mode="base64", serialize_unknown=True)
    try:
        validated = _adapter(declared).validate_json(text, strict=True)
    except ValidationError as error:
        return [f"{each['loc']}: {each['msg']}: {each['input']!r:.80}" for each in error.errors()]
    return [f"{path} is not declared" for path in _dropped_keys(from_json(text), validated)]


def _dropped_keys(original: Any, validated: Any, path: str = "") -> Iterator[str]:
    if isinstance(original, dict):
        kept = {str(key): value for key, value in validated.items()}
        for key, value in original.items():
            if key in kept:
                yield from _dropped_keys(value, kept[key], f"{path}.{key}")
            else:
                yield f"{path}.{key}"
    elif isinstance(original, list):
        for before, after in zip(original, validated, strict=True):
            yield from _dropped_keys(before, after, f"{path}[]")


def _as_generated(function):
    """A copy without a module, since Tondo blames errors on any test file in their traceback."""
    return FunctionType(function.__code__, {}, closure=function.__closure__)


@pytest.fixture(scope="session")
def _type_errors() -> Iterator[set[str]]:
    """Collects mismatches instead of raising them, since commands and routes catch exceptions."""
    from fastapi import Response, routing

    from tondo.app.operations.declaring import Operation

    errors = set()

    def check(function, result):
        if function.__module__.startswith("tondo.app.") and not isinstance(result, Response):
            declared = inspect.signature(function, eval_str=True).return_annotation
            errors.update(f"{function.__name__}: {each}" for each in mismatches(declared, result))
        return result

    def checked(method):
        return _as_generated(lambda op, *a, **k: check(op.function, method(op, *a, **k)))

    run_endpoint = routing.run_endpoint_function

    async def run_checked(*, dependant, **arguments):
        return check(dependant.call, await run_endpoint(dependant=dependant, **arguments))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Operation, "__call__", checked(Operation.__call__))
        patch.setattr(Operation, "run", checked(Operation.run))
        patch.setattr(routing, "run_endpoint_function", _as_generated(run_checked))
        yield errors


@pytest.fixture(autouse=True)
def _results_have_their_types(_type_errors: set[str]) -> Iterator[None]:
    yield
    errors = sorted(_type_errors)
    _type_errors.clear()
    assert not errors, "Results differ from their types:\n" + "\n".join(errors[:20])
