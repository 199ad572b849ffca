"""Checks that values can be converted to an imported model's input types without loss."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache
from typing import Any

import numpy as np

from tondo.features.errors import BadInput, FeatureError, ValueStateError
from tondo.features.language.compile_row import compile_row
from tondo.features.language.expressions import Col, Expr

_EXACT_INT_LIMITS = {"float32": 2**24, "float64": 2**53}
"""The limit below which each float type represents all integers exactly."""
_CONVERT_HINT = (
    "Correct the value, or convert the column with columns= in model.py (floor, clip, fill_null) "
    "and import the model again."
)
_TOO_LARGE_HINTS = {
    "float32": "Call the model from a custom_model class, which receives float64.",
    "float64": "Convert the column with cast(str), and parse it in a custom_model class.",
}


@dataclass(frozen=True, slots=True, eq=False)
class Conversion:
    """A lossless two-step cast from ``source`` through the matrix type ``via`` to ``dtype``.

    ``via`` and ``dtype`` are NumPy type names. Floats may be rounded to a narrower float type.
    Integers may be rounded only if ``allows_rounding`` is set, which is for models that cast them
    to float anyway.
    """

    source: Expr
    dtype: str = "float64"
    via: str = "float64"
    allows_missing: bool = True
    allows_rounding: bool = False

    def check(
        self,
        name: str,
        values: Iterable[Any],
        error: type[FeatureError] = BadInput,
        describe: Callable[[Any], str] = repr,
    ) -> None:
        """Raises ``error`` if a value or list item cannot be converted losslessly.

        The message has what ``describe`` says of the value.
        """
        is_integer, low, high = _dtype_range(self.dtype)
        max_value = _dtype_range(self.via)[2]
        exact_limit = math.inf if self.allows_rounding else _EXACT_INT_LIMITS[self.via]
        for value in values:
            if isinstance(value, list | tuple):
                self.check(name, value, error, describe)
                continue
            is_text = isinstance(value, str)
            number = _parse_number(value) if is_text else value
            if number is None or math.isnan(number):
                if is_text and value.strip():
                    raise error(
                        f"{name} has {describe(value)}, but the model reads a number", _CONVERT_HINT
                    )
                if not self.allows_missing:
                    message = f"{name} has a missing value, but the model reads it as {self.dtype}"
                    raise error(message, _CONVERT_HINT)
            elif not low <= number <= high or (is_integer and number % 1):
                message = f"{name} has {describe(value)}, but the model reads it as {self.dtype}"
                raise error(message, _CONVERT_HINT)
            elif abs(number) > max_value or (
                is_integer and abs(number) >= exact_limit and self._is_rounded(value, number)
            ):
                raise error(
                    f"{name} has {describe(value)}, which cannot be represented exactly in "
                    f"{self.via}, the type of the model's input matrix",
                    _TOO_LARGE_HINTS[self.via],
                )

    def _is_rounded(self, value: Any, number: float) -> bool:
        if isinstance(value, str) and abs(number) >= _EXACT_INT_LIMITS["float64"]:
            return True  # parsing may have rounded it already
        return bool(np.array(float(number), self.via).item() != number)


@cache
def _dtype_range(dtype: str) -> tuple[bool, float, float]:
    """Returns (is_integer, minimum, maximum) for a NumPy type."""
    if dtype == "bool":
        return True, 0, 1
    if np.dtype(dtype).kind in "iu":
        return True, np.iinfo(dtype).min, np.iinfo(dtype).max
    max_value = math.inf if dtype == "float64" else float(np.finfo(dtype).max)
    return False, -max_value, max_value


def _parse_number(text: str) -> Any:
    """Parses a number as the feature language does; returns None if the string is not numeric."""
    try:
        return _number_parser()({"text": text}, 0)
    except ValueStateError:
        return None


@cache
def _number_parser() -> Callable[..., Any]:
    return compile_row(Col("text").cast(float), {"text": "str"})
