"""Validates YAML data, coercing unquoted scalars to each field's declared type."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from pydantic import BaseModel, ValidationError

from tondo.features.values.yaml_text import UnquotedScalar, parse_unquoted

FieldPath = tuple[str | int, ...]


class Refused(ValueError):
    """A validation error with its own hint, shown instead of the list of known fields."""

    def __init__(self, message: str, hint: str) -> None:
        super().__init__(message)
        self.hint = hint


def validate_model[Model: BaseModel](model: type[Model], data: Mapping[str, Any]) -> Model:
    """Validates data against a Pydantic model. Raises ValidationError.

    Unquoted scalars such as ``no`` or ``1e3`` remain strings in string fields. In other fields they
    are converted to booleans or numbers.
    """
    try:
        return model.model_validate(data)
    except ValidationError as error:
        # Values rejected by a custom validator are not coerced, as that would mask the error.
        invalid_ids = {
            id(detail["input"]) for detail in error.errors() if not _is_custom_error(detail)
        }
    return model.model_validate(parse_unquoted(dict(data), lambda value: id(value) in invalid_ids))


def _is_custom_error(error: Mapping[str, Any]) -> bool:
    return isinstance(error.get("ctx", {}).get("error"), Refused)


def find_suspicious_values(
    raw_value: Any, parsed_value: Any, path: FieldPath = ()
) -> Iterator[tuple[FieldPath, Any, Any]]:
    """Yields (path, raw value, parsed value) for blank values and booleans used as numbers.

    Both are accepted for backward compatibility, but are likely to be mistakes.
    """
    scalar = raw_value.meaning if isinstance(raw_value, UnquotedScalar) else raw_value
    if isinstance(raw_value, Mapping) and isinstance(parsed_value, Mapping):
        for name, value in raw_value.items():
            yield from find_suspicious_values(value, parsed_value.get(name), (*path, name))
    elif isinstance(raw_value, list) and isinstance(parsed_value, list):
        for index, pair in enumerate(zip(raw_value, parsed_value, strict=False)):
            yield from find_suspicious_values(*pair, (*path, index))
    elif raw_value is None or (isinstance(scalar, bool) and type(parsed_value) in (int, float)):
        yield path, raw_value, parsed_value
    elif scalar is False and parsed_value is None:  # a spec omits some fields that are 0
        yield path, raw_value, 0
