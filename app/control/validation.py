"""Validates data from YAML, whose unquoted values get the type of their field."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypeVar

from pydantic import BaseModel, ValidationError

from tondo.features.yaml_text import typed

Model = TypeVar("Model", bound=BaseModel)


def validated(model: type[Model], data: Mapping[str, Any]) -> Model:
    """The data as a model. Raises ValidationError.

    A value such as ``no`` or ``1e3`` is text if its field accepts text, else a boolean or number.
    """
    try:
        return model.model_validate(data)
    except ValidationError as error:
        rejected = {id(each["input"]) for each in error.errors()}
    return model.model_validate(typed(dict(data), lambda value: id(value) in rejected))
