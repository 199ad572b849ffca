"""Lets the oracle call plain Python functions directly, without bundles or processes."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

from tondo.features.errors import ValueStateError
from tondo.features.language.expressions import Call
from tondo.features.language.python_calls import spec_of

PLAIN_FUNCTIONS: dict[str, Callable[..., Any]] = {}
"""The function of one row that the oracle calls, by the name of the decorated function."""
_EPOCH, _MICROSECOND = datetime(1970, 1, 1, tzinfo=UTC), timedelta(microseconds=1)


def find_plain_call(call: Call) -> Callable[..., Any] | None:
    """Returns the row implementation of a call to one of ``PLAIN_FUNCTIONS``."""
    if call.op != "python" or spec_of(call).name not in PLAIN_FUNCTIONS:
        return None
    spec, field = spec_of(call), str(call.params[1])

    def compute(*values: Any) -> Any:
        pairs = [*zip(values, spec.parameters, strict=True)]
        if any(value is None and not each.is_nullable for value, each in pairs):
            return None
        arguments = [_EPOCH + v * _MICROSECOND if each.dtype == "time" else v for v, each in pairs]
        try:
            result = PLAIN_FUNCTIONS[spec.name](*arguments)
        except Exception as error:
            raise ValueStateError(str(error)) from error
        result = getattr(result, field) if field and result is not None else result
        if isinstance(result, int) and not -(2**63) <= result < 2**63:
            raise ValueStateError("beyond 64 bits")
        return (result - _EPOCH) // _MICROSECOND if isinstance(result, datetime) else result

    return compute
