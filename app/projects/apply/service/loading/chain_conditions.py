"""Checks that chain conditions can match the requests their models accept."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from tondo.app.catalog.resources import Resource
from tondo.app.errors import DefinitionError
from tondo.app.projects.apply.service.loading.source_lines import (
    location_prefix,
)
from tondo.features.findings import Finding
from tondo.features.values.naming import did_you_mean
from tondo.serving.models.chain import BOOLEAN_WORDS, is_range


def check_chain(chain: Resource, fields: Mapping[str, Mapping[str, str]]) -> Iterator[Finding]:
    """Yields warnings for unknown names. Raises DefinitionError for unsatisfiable conditions.

    ``fields`` maps each model to the types of its keys and request fields, where known.
    """
    parts = chain.spec["parts"]
    names = [part["name"] for part in parts]
    types = {
        name: field_type
        for part in parts
        for name, field_type in fields.get(part["model"], {}).items()
    }
    for index, part in enumerate(parts):
        available_fields = {**types, **dict.fromkeys(names[:index], "answer")}
        for clause in ("when", "unless"):
            for name, allowed_values in part[clause].items():
                condition = f"{clause}.{name} in part {part['name']}"
                path = ("spec", "parts", index, clause, name)
                if name in names and name not in available_fields:
                    problem = "the referenced part has not run yet", "Refer to an earlier part."
                else:
                    problem = _find_mismatch(allowed_values, available_fields.get(name, ""))
                if problem[0]:
                    message = (
                        f"{_format_location(chain, path)}: {condition} can never match: "
                        f"{problem[0]}"
                    )
                    raise DefinitionError(message, problem[1])
                if name not in available_fields:
                    yield Finding(
                        "unknown-name",
                        f"{_format_location(chain, path)}: {condition} does not refer to an "
                        "earlier part, an entity key or a request field, so it only matches "
                        f"requests with an extra field {name!r}",
                        did_you_mean(name, available_fields, "names"),
                        subject=chain.address,
                    )
        model_fields = fields.get(part["model"])
        for name in part["reads"]:
            if model_fields is not None and name not in model_fields:
                yield Finding(
                    "unknown-name",
                    f"{_format_location(chain, ('spec', 'parts', index, 'reads', name))}: "
                    f"{part['model']} has no request field {name!r} to receive a prediction",
                    did_you_mean(name, model_fields, "fields"),
                    subject=chain.address,
                )


def _format_location(chain: Resource, path: Sequence[Any]) -> str:
    return location_prefix(chain, *path) + chain.address


def _find_mismatch(values: Sequence[Any], dtype: str) -> tuple[str, str]:
    """Returns a reason and hint if no ``dtype`` value can match ``values``, or empty strings."""
    strings = [value for value in values if isinstance(value, str)]
    numbers = [value for value in values if not isinstance(value, str)]
    if dtype == "str" and numbers:
        return f"the field is a string, but {numbers[0]:g} is a number", "Put the values in quotes."
    if dtype == "bool" and (
        any(text.lower() not in BOOLEAN_WORDS for text in strings) or not {0, 1} >= set(numbers)
    ):
        return "the field is a boolean", "Use [true] or [false]."
    if (
        dtype in ("int", "float")
        and strings
        and not all(text.lower() in BOOLEAN_WORDS for text in strings)
    ):
        return (
            f"the field is a number, but {strings[0]!r} is a string",
            "Remove any quotes and leading zeros from the numbers.",
        )
    if dtype == "answer" and strings:
        return (
            f"predictions are numbers, but {strings[0]!r} is a string",
            "Specify a range such as [0.4, 0.6].",
        )
    if is_range(values) and values[0] > values[1]:
        return (
            f"the range from {values[0]:g} to {values[1]:g} is empty",
            "Put the lower bound first.",
        )
    return "", ""
