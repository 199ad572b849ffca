"""Validates data from YAML, whose unquoted values get the type of their field."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, TypeVar

from pydantic import BaseModel, ValidationError

from tondo.features.values.yaml_text import Unquoted, typed

FieldPath = tuple[str | int, ...]
Model = TypeVar("Model", bound=BaseModel)


class Refused(ValueError):
    """A wrong value, with a hint that fits better than the names of all fields."""

    def __init__(self, what: str, hint: str) -> None:
        super().__init__(what)
        self.hint = hint


def validated(model: type[Model], data: Mapping[str, Any]) -> Model:
    """The data as a model. Raises ValidationError.

    A value such as ``no`` or ``1e3`` is text if its field accepts text, else a boolean or number.
    """
    try:
        return model.model_validate(data)
    except ValidationError as error:
        # A refused value had the right type. Converting it would hide why it was refused.
        rejected = {id(each["input"]) for each in error.errors() if not _is_refused(each)}
    return model.model_validate(typed(dict(data), lambda value: id(value) in rejected))


def _is_refused(error: Mapping[str, Any]) -> bool:
    return isinstance(error.get("ctx", {}).get("error"), Refused)


def misread_values(
    written: Any, used: Any, path: FieldPath = ()
) -> Iterator[tuple[FieldPath, Any, Any]]:
    """The values that are blank, or booleans in place of numbers: path, written and used value.

    Validation accepts both, as earlier releases did, but the result may not be what was meant.
    """
    meaning = written.meaning if isinstance(written, Unquoted) else written
    if isinstance(written, Mapping) and isinstance(used, Mapping):
        for name, value in written.items():
            yield from misread_values(value, used.get(name), (*path, name))
    elif isinstance(written, list) and isinstance(used, list):
        for index, pair in enumerate(zip(written, used, strict=False)):
            yield from misread_values(*pair, (*path, index))
    elif written is None or (isinstance(meaning, bool) and type(used) in (int, float)):
        yield path, written, used
    elif meaning is False and used is None:  # a spec omits some fields that are 0
        yield path, written, 0
