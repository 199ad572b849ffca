"""The types of request values, their conversions and their errors."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from tondo.features.errors import BadInput
from tondo.features.values.integers import convert_whole_number
from tondo.features.values.naming import close_matches
from tondo.features.values.timestamps import from_epoch_micros, to_epoch_micros

INT64_LIMIT = 1 << 63

ValueConverter = Callable[[object], object]

_JSON_TYPE_NAMES = {
    bool: "a boolean",
    int: "an integer",
    float: "a number",
    str: "a string",
    list: "a list",
    dict: "an object",
    type(None): "null",
}

_EXAMPLES = {
    "int": "an integer such as 12, without quotes",
    "float": "a number such as 12.5, without quotes",
    "str": 'a string such as "AA"',
    "bool": "true or false",
    "time": 'a timestamp with a UTC offset, such as "2013-11-02T17:05:00Z"',
    "list<float>": "a list of numbers such as [12.5, 3]",
    "list<int>": "a list of integers such as [12, 3]",
}


@dataclass(frozen=True, slots=True)
class Field:
    """A request field's name, type, accepted JSON types and optional converter."""

    name: str
    dtype: str
    kinds: frozenset[type]
    convert: ValueConverter | None
    is_optional: bool = False
    alternative: str = ""
    """An extra hint for requests that lack this field."""


def compile_field(name: str, dtype: str, *, is_optional: bool = False) -> Field:
    """Builds the validator for a field. ``null`` is valid for every type."""
    kinds, convert = _type_rule(dtype)
    return Field(name, dtype, frozenset({*kinds, type(None)}), convert, is_optional)


def parse_time(text: object, label: str = "time") -> int:
    """Converts an RFC 3339 time to UTC µs. Raises BadInput if it has no offset."""
    timestamp = _parse_datetime(text, label)
    if timestamp.tzinfo is None:
        raise BadInput(
            f"{label} {text!r} has no UTC offset",
            "Add the offset: 2013-11-02T17:05:00Z or 2013-11-02T12:05:00-05:00.",
        )
    try:
        timestamp.astimezone(UTC)
    except OverflowError:
        raise BadInput(f"{label} {text!r} must be within the years 1 to 9999 in UTC") from None
    return to_epoch_micros(timestamp)


def format_rfc3339(timestamp: int) -> str:
    """Formats UTC µs as RFC 3339."""
    return from_epoch_micros(timestamp).isoformat()


_MAX_CANDIDATES = 200
"""The maximum number of names searched for suggestions. Each takes 60 µs on the loop."""


def suggest_names(name: str, valid_names: Sequence[str]) -> str:
    """Returns a hint that suggests similar names, or lists valid names if none are close."""
    if len(valid_names) > _MAX_CANDIDATES:
        return f"Check the spelling. There are too many valid names to list ({len(valid_names):,})."
    matches = close_matches(name, valid_names, cutoff=0.5)
    if matches:
        return "Did you mean " + " or ".join(matches) + "?"
    if not valid_names:
        return "There are none yet."
    return "Known names: " + ", ".join(sorted(valid_names)[:12]) + "."


def _parse_datetime(text: object, label: str) -> datetime:
    try:
        return datetime.fromisoformat(text)  # type: ignore[arg-type]
    except TypeError, ValueError:
        raise BadInput(
            f"{label} {text!r} is not a timestamp", f"Send {_EXAMPLES['time']}."
        ) from None


def _type_rule(dtype: str) -> tuple[tuple[type, ...], ValueConverter | None]:
    if dtype.startswith("list<"):
        return (list,), _list_converter(dtype[5:-1])
    if dtype.startswith("map<"):
        return (dict,), _map_converter(dtype[4:-1].split(",", 1)[1].strip())
    return _SCALAR_RULES[dtype]


def _list_converter(item_type: str) -> ValueConverter:
    spec = compile_field("item", item_type)
    return lambda values: [_convert_item(spec, value) for value in values]  # type: ignore[attr-defined]


def _map_converter(item_type: str) -> ValueConverter:
    spec = compile_field("entry", item_type)
    return lambda values: {k: _convert_item(spec, v) for k, v in values.items()}  # type: ignore[attr-defined]


def _convert_item(spec: Field, value: object) -> object:
    if type(value) not in spec.kinds:
        value = convert_whole_number(value, spec.dtype)
    if type(value) not in spec.kinds:
        raise BadInput(f"invalid {spec.name}: got {_json_type_name(value)}")
    return spec.convert(value) if spec.convert is not None and value is not None else value


def _check_int64(value: object) -> object:
    if not -INT64_LIMIT <= value < INT64_LIMIT:  # type: ignore[operator]
        raise BadInput("the integer exceeds 64 bits")
    return value


def _to_float64(value: object) -> object:
    return float(value)  # type: ignore[arg-type]


_SCALAR_RULES: dict[str, tuple[tuple[type, ...], ValueConverter | None]] = {
    "str": ((str,), None),
    "bool": ((bool,), None),
    "int": ((int,), _check_int64),
    "float": ((float, int), _to_float64),
    "time": ((str,), parse_time),
}


def conversion_error(spec: Field, error: BadInput | OverflowError, label: str) -> BadInput:
    """Returns the error for a value of the right type that ``spec.convert`` refuses."""
    reason = error.what if isinstance(error, BadInput) else str(error)
    hint = (error.hint if isinstance(error, BadInput) else "") or _type_hint(spec)
    return BadInput(f"{label} {spec.name!r}: {reason}", hint)


def _type_hint(spec: Field) -> str:
    example = _EXAMPLES.get(spec.dtype, "a JSON value")
    return f"Send {example}: {spec.name} is of type {spec.dtype}."


def _json_type_name(value: object) -> str:
    return _JSON_TYPE_NAMES.get(type(value), type(value).__name__)


def wrong_type_error(spec: Field, value: object, label: str) -> BadInput:
    """Returns the error for a value whose JSON type does not fit."""
    if spec.dtype == "int" and isinstance(value, float) and abs(value) >= INT64_LIMIT:
        # The JSON parser turns such integers into floats.
        return BadInput(f"{label} {spec.name!r} exceeds 64 bits", _type_hint(spec))
    return BadInput(f"{label} {spec.name!r} is {_json_type_name(value)}", _type_hint(spec))


def missing_field_error(spec: Field, row: Mapping[str, object], label: str) -> BadInput:
    """Returns the error for a row that lacks a required field."""
    names = list(row) if len(row) <= _MAX_CANDIDATES else []
    matches = close_matches(spec.name, names, 1)
    suggestion = f" The request has {matches[0]!r} instead." if matches else ""
    suggestion = f" {spec.alternative}" if spec.alternative else suggestion
    return BadInput(f"{label} {spec.name!r} is missing", _type_hint(spec) + suggestion)


def unknown_field_error(fields: Sequence[Field], row: Iterable[str], label: str) -> BadInput:
    """Returns the error for the first name in a row that is none of the fields."""
    field_names = [spec.name for spec in fields]
    name = next(name for name in row if name not in field_names)
    return BadInput(f"unknown {label} {name!r}", suggest_names(name, field_names))
