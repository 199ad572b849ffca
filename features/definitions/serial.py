"""Converts definitions, expressions and plans to JSON-compatible data. See also ``decoding``.

The catalog and the model packages store this data, so no server has to import a project's Python.
Objects are stored field by field. Mappings become ordered lists of pairs, and tuples become lists.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, fields
from typing import Any

import orjson

from tondo.features.definitions.expectations import Expect
from tondo.features.definitions.external_tables import EXTERNAL_TYPES
from tondo.features.definitions.grid import Grid
from tondo.features.definitions.horizon import Horizon
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import (
    Aggregated,
    Call,
    Col,
    DurationLit,
    Lit,
    QueryTime,
    Ref,
)
from tondo.features.language.functions.registry import FUNCTIONS
from tondo.features.user_code.specs import FunctionSpec, Parameter, ResultField
from tondo.features.values.checks import BareNumber

_FORM_ATTRIBUTE = "_stored_form"
_PLAIN_TYPES = frozenset({type(None), bool, int, float, str})
_OPTIONAL_FIELDS = frozenset(
    {"times", "dates", "decimal", "encoding", "at", "topic", "expect", "joins", "unread"}
    | {"change_column", "delay", "grid", "horizon", "unread_fields", "unread_ids"}
    | {"sheet", "units", "read_as", "optional", "unique", "duplicates_within", "boundary"}
)
"""Fields that are only stored if set, so that older definitions keep their stored form."""
_BASIC_AGGREGATION_FIELDS = ("kind", "of", "k", "window", "condition", "group", "quantiles")
_AGGREGATION_DEFAULTS = {
    each.name: each.default
    for each in fields(Aggregation)
    if each.name not in _BASIC_AGGREGATION_FIELDS
}
EXTENDED_AGGREGATION = "extended_aggregation"
"""The stored name of an aggregation with other fields, which earlier releases would ignore."""
EVENT_COLUMN = "event_column"
"""The stored name of a column of ``last_events``, which they would read as a plain ``last``."""
_EXTENDED_KINDS = ("kurtosis", "median", "mode", "quantile", "skew")
"""Kinds without other fields, for which earlier releases would infer a wrong type."""
SCALAR_MAP_FIELDS = ("defaults", "read_as")
"""Mappings whose values are plain data instead of definitions."""


@dataclass(frozen=True, slots=True)
class StoredForm:
    """The serialization format of a class.

    Attributes:
        fields: Maps the stored names, which are also the arguments that restore it, to attributes.
        maps: The fields that are mappings.
        extension: A field that earlier releases would ignore, and the name to store if it is set,
            so that they fail.
    """

    name: str
    fields: Mapping[str, str]
    maps: Collection[str] = ()
    extension: tuple[str, str] | None = None


def stored_as[Class: type](
    name: str,
    *maps: str,
    attributes: Mapping[str, str] | None = None,
    extension: tuple[str, str] | None = None,
) -> Callable[[Class], Class]:
    """Gives a dataclass its ``StoredForm``, which must never change. Subclasses inherit it."""

    def decorate(cls: Class) -> Class:
        form = StoredForm(name, attributes or _init_fields(cls), maps, extension)
        setattr(cls, _FORM_ATTRIBUTE, form)
        return cls

    return decorate


def _init_fields(cls: type) -> dict[str, str]:
    return {field.name: field.name for field in fields(cls) if field.init}


PART_FORMS: dict[type, StoredForm] = {
    cls: StoredForm(name, _init_fields(cls), ("rows",) if cls is Expect else ())
    for cls, name in {
        Aggregated: "aggregated",
        Aggregation: "aggregation",
        Call: "call",
        Col: "col",
        Expect: "expect",
        Lit: "lit",
        DurationLit: "lit",
        Grid: "grid",
        Horizon: "horizon",
        FunctionSpec: "python_function",
        Parameter: "python_parameter",
        ResultField: "python_result",
        QueryTime: "query_time",
        Ref: "ref",
        **{kind: kind.__name__.lower() for kind in EXTERNAL_TYPES},
    }.items()
}
"""The forms of the parts of definitions. Definitions and plans get theirs from ``stored_as``."""


def stored_form(cls: type) -> StoredForm | None:
    """Returns a class's serialization format, or None if its instances are plain data."""
    return PART_FORMS.get(cls) or getattr(cls, _FORM_ATTRIBUTE, None)


def to_data(obj: Any) -> Any:
    """Serializes a definition, expression or plan to JSON-compatible data."""
    form = None if type(obj) in _PLAIN_TYPES else stored_form(type(obj))
    if form is None:
        return int(obj) if type(obj) is BareNumber else obj
    name, values = form.name, {name: getattr(obj, each) for name, each in form.fields.items()}
    if isinstance(obj, Aggregation):
        options = _aggregation_options(obj)
        values = {each: values[each] for each in (*_BASIC_AGGREGATION_FIELDS, *options)}
        name = EXTENDED_AGGREGATION if options or obj.kind in _EXTENDED_KINDS else name
        name = name if obj.position is None else EVENT_COLUMN
    elif form.extension and values[form.extension[0]]:
        name = form.extension[1]
    elif form.extension:
        del values[form.extension[0]]
    data = {field: _encode_field(field, value) for field, value in values.items()}
    return {"is": name} | {
        n: field_data for n, field_data in data.items() if field_data or n not in _OPTIONAL_FIELDS
    }


def _aggregation_options(aggregation: Aggregation) -> list[str]:
    """Returns the fields beyond the basic ones that are set."""
    defaults = _AGGREGATION_DEFAULTS.items()
    return [name for name, default in defaults if getattr(aggregation, name) is not default]


def to_canonical_json(data: Any) -> bytes:
    """Serializes data to canonical JSON with sorted keys."""
    return orjson.dumps(data, option=orjson.OPT_SORT_KEYS)


def _encode_field(field: str, value: Any) -> Any:
    if field in ("value", "default"):
        return _encode_scalar(value)
    if type(value) in _PLAIN_TYPES:  # most are, and the test for a Mapping is slow
        return value
    if isinstance(value, (tuple, list)):
        return [_encode_field("", entry) for entry in value]
    if isinstance(value, Mapping):
        convert = _encode_scalar if field in SCALAR_MAP_FIELDS else to_data
        return [[name, convert(entry)] for name, entry in value.items()]
    return to_data(value)


def _encode_scalar(value: Any) -> Any:
    """Encodes a value for JSON, wrapping non-finite floats and maps in tagged objects."""
    if isinstance(value, float) and not math.isfinite(value):
        return {"float": repr(value)}
    if isinstance(value, list):
        return [_encode_scalar(item) for item in value]
    if isinstance(value, Mapping):
        return {"map": {name: _encode_scalar(item) for name, item in value.items()}}
    return value


def uses_zones(data: Any) -> bool:
    """Whether a serialized definition, plan or expression uses a time zone."""
    if isinstance(data, dict):
        function = FUNCTIONS.get(str(data.get("op")))
        index = None if function is None else function.zone_argument
        has_zone = index is not None and index < len(data.get("args", ()))
        return has_zone or any(map(uses_zones, data.values()))
    return isinstance(data, list) and any(map(uses_zones, data))
