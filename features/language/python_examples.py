"""Sample arguments for trying a Python function: the user's examples, or generated ones."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from datetime import datetime
from random import Random
from typing import Any

import pyarrow as pa

from tondo.features.durations import DAY
from tondo.features.errors import DefinitionError
from tondo.features.language.columns import storage_type
from tondo.features.user_code.specs import FunctionSpec, Parameter
from tondo.features.values.dtypes import DType, element_dtype
from tondo.features.values.timestamps import to_epoch_micros

SAMPLE_ROWS = 48
_MAX_EXAMPLES_LENGTH = 100_000
_TEXTS = (
    "a",
    "US",
    "42",
    "3.5",
    "red wine",
    "Zoë's café",
    "2025-03-02",
    "2025-03-02T10:00:00+00:00",
    "ada@example.com",
    "192.0.2.17",
    "https://example.com/shop/books?page=2",
    "books,tools,toys,garden,books",
    '{"id": 7, "name": "Ada", "tags": ["a", "b"]}',
    "The parcel arrived two days late, and the box was open.",
    "Mozilla/5.0 (iPhone; CPU iPhone OS 18_1 like Mac OS X) Mobile/15E148",
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64; rv:133.0) Firefox/133.0",
)


def encode_examples(examples: Sequence[Mapping[str, Any]], parameters: Sequence[Parameter]) -> str:
    """Returns example rows as JSON columns. Raises DefinitionError if they are incomplete."""
    hint = f"Use examples=[{{{', '.join(f'{each.name!r}: …' for each in parameters)}}}, …]."
    try:
        columns = [[row[parameter.name] for row in examples] for parameter in parameters]
        text = json.dumps(columns, default=_to_json)
    except IndexError, KeyError, TypeError:
        raise DefinitionError(
            "examples= must list rows with a value for each parameter", hint
        ) from None
    if len(text) > _MAX_EXAMPLES_LENGTH:
        raise DefinitionError("examples= is limited to 100 kB", "Use fewer rows.")
    return text if examples else ""


def _to_json(value: Any) -> Any:
    if isinstance(value, datetime):
        return to_epoch_micros(value)
    if hasattr(value, "tolist"):
        return value.tolist()
    raise TypeError(value)


def example_columns(spec: FunctionSpec, dtypes: Sequence[DType]) -> list[pa.Array]:
    """Returns a function's examples. Raises DefinitionError if one has the wrong type."""
    columns = json.loads(spec.examples) if spec.examples else [[] for _ in dtypes]
    try:
        return [
            pa.array(values, storage_type(t)) for values, t in zip(columns, dtypes, strict=True)
        ]
    except (pa.ArrowException, OverflowError) as error:
        raise DefinitionError(
            f"the examples of {spec.name} do not match its parameters: {error}",
            f"Use values of these types: {', '.join(dtypes)}.",
        ) from None


def generated_columns(spec: FunctionSpec, dtypes: Sequence[DType]) -> list[pa.Array]:
    """Returns varied, ordinary arguments, which are the same on every run."""
    random, columns = Random(0), []
    for parameter, dtype in zip(spec.parameters, dtypes, strict=True):
        values = [_generate(random, dtype) for _ in range(SAMPLE_ROWS)]
        if parameter.is_nullable:
            values[random.randrange(SAMPLE_ROWS)] = None
        columns.append(pa.array(values, storage_type(dtype)))
    return columns


def _generate(random: Random, dtype: DType) -> Any:
    match dtype:
        case "bool":
            return random.random() < 0.5
        case "int":
            return random.randint(1, 12)
        case "float":  # valid as a coordinate, and often as a probability
            return random.random() * random.choice((1, 90))
        case "time":
            return random.randrange(19_000 * DAY, 21_000 * DAY)
        case "str":
            return random.choice(_TEXTS)
    items = [_generate(random, element_dtype(dtype)) for _ in range(4)]
    return dict(zip("abcd", items, strict=True)) if dtype.startswith("map<") else items
