"""Converts definitions, expressions and plans to JSON-compatible data and back.

The catalog and the model packages store this data, so no server has to import a project's Python.
Objects are stored field by field. Mappings become ordered lists of pairs, and tuples become lists.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, fields, replace
from typing import Any

import orjson

from tondo.features.definitions.derivations import CapturedFunction, RayData, Select
from tondo.features.definitions.expectations import Expect
from tondo.features.definitions.external_tables import EXTERNAL_TYPES
from tondo.features.definitions.grid import Grid
from tondo.features.definitions.horizon import Horizon
from tondo.features.definitions.labels import Label
from tondo.features.definitions.plan import (
    ComputedKey,
    OutputFeature,
    RequestPlan,
    ServicePlan,
    ViewPlan,
)
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import FeatureService, FeatureView, RequestView, ViewRole
from tondo.features.durations import Duration
from tondo.features.errors import DamagedData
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
from tondo.features.user_code.specs import FunctionSpec, Parameter, ResultField
from tondo.features.values.checks import BareNumber
from tondo.features.values.frozen import FrozenMap

_OPTIONAL_FIELDS = frozenset(
    {"times", "dates", "decimal", "encoding", "at", "topic", "expect", "joins", "unread"}
    | {"change_column", "delay", "grid", "horizon", "unread_fields", "unread_ids"}
    | {"sheet", "units", "read_as", "optional", "unique", "duplicates_within", "boundary"}
)
"""Fields that are only stored if set, so that older definitions keep their stored form."""
_BASIC_AGGREGATION_FIELDS = ("kind", "of", "k", "window", "condition", "group", "quantiles")
_EXTENDED_AGGREGATION = "extended_aggregation"
"""The stored name of an aggregation with other fields, which earlier releases would ignore."""
_PLAN_MAP_FIELDS = ("defaults", "unread", "unread_fields", "unread_ids")
_EXTENDED_KINDS = ("kurtosis", "median", "mode", "quantile", "skew")
"""Kinds without other fields, for which earlier releases would infer a wrong type."""
_SCALAR_MAP_FIELDS = ("defaults", "read_as")
"""Mappings whose values are plain data instead of definitions."""
_DURATION_FIELDS = frozenset(
    {"duplicates_within", "fresh", "keep", "lag", "lateness", "max_staleness", "ttl"}
    | {"lookback", "time_limit", "after", "wait", "within", "boundary", "ahead", "step", "shortest"}
)
"""Fields stored as µs. They are restored as durations, since a bare number would be rejected."""


def to_data(obj: Any) -> Any:
    """Serializes a definition, expression or plan to JSON-compatible data."""
    form = _FORMS_BY_TYPE.get(type(obj))
    if form is None:
        return int(obj) if type(obj) is BareNumber else obj
    if isinstance(obj, Aggregation) and (
        (options := _aggregation_options(obj)) or obj.kind in _EXTENDED_KINDS
    ):
        form = replace(form, name=_EXTENDED_AGGREGATION, fields={**form.fields, **options})
    if (keyed_form := _KEYED_FORMS.get(type(obj))) and getattr(obj, _KEY_FIELDS[type(obj)]):
        form = keyed_form
    values = {name: getattr(obj, attribute) for name, attribute in form.fields.items()}
    data = {name: _encode_field(name, value) for name, value in values.items()}
    return {"is": form.name} | {
        n: field_data for n, field_data in data.items() if field_data or n not in _OPTIONAL_FIELDS
    }


def _aggregation_options(aggregation: Aggregation) -> dict[str, str]:
    """Returns the fields beyond the basic ones that are set, in the form of ``_StoredForm``."""
    return {
        field.name: field.name
        for field in fields(aggregation)
        if field.name not in _BASIC_AGGREGATION_FIELDS
        and getattr(aggregation, field.name) is not field.default
    }


def from_data(data: Any) -> Any:
    """Deserializes the output of ``to_data``. Raises DamagedData for any other data."""
    if not isinstance(data, Mapping):
        return data
    try:
        form = _FORMS_BY_NAME[data["is"]]
        field_values = {
            name: data[name] for name in form.fields if name in data
        }  # old data lacks some
        return form.make(
            **{
                name: _decode_field(name, field_data, form)
                for name, field_data in field_values.items()
            }
        )
    except (KeyError, TypeError) as error:
        raise DamagedData(f"cannot deserialize the stored definition: {error}") from error


def to_canonical_json(data: Any) -> bytes:
    """Serializes data to canonical JSON with sorted keys."""
    return orjson.dumps(data, option=orjson.OPT_SORT_KEYS)


def _encode_field(field: str, value: Any) -> Any:
    if field in ("value", "default"):
        return _encode_scalar(value)
    if isinstance(value, Mapping):
        convert = _encode_scalar if field in _SCALAR_MAP_FIELDS else to_data
        return [[name, convert(entry)] for name, entry in value.items()]
    if isinstance(value, (tuple, list)):
        return [_encode_field("", entry) for entry in value]
    return to_data(value)


def _decode_field(field: str, data: Any, form: _StoredForm) -> Any:
    if field in ("value", "default"):
        return _decode_scalar(data)
    if field in _DURATION_FIELDS and type(data) is int and form.make is not _decode_plan:
        return Duration(data)
    if field in form.maps and data is not None:
        convert = _decode_scalar if field in _SCALAR_MAP_FIELDS else from_data
        return {name: convert(entry) for name, entry in data}
    if isinstance(data, list):
        return tuple(_decode_field("", entry, form) for entry in data)
    return from_data(data)


def _encode_scalar(value: Any) -> Any:
    """Encodes a value for JSON, wrapping non-finite floats and maps in tagged objects."""
    if isinstance(value, float) and not math.isfinite(value):
        return {"float": repr(value)}
    if isinstance(value, list):
        return [_encode_scalar(item) for item in value]
    if isinstance(value, Mapping):
        return {"map": {name: _encode_scalar(item) for name, item in value.items()}}
    return value


def _decode_scalar(value: Any) -> Any:
    if isinstance(value, list):
        return [_decode_scalar(item) for item in value]
    if isinstance(value, Mapping) and "map" in value:
        return {name: _decode_scalar(item) for name, item in value["map"].items()}
    return float(value["float"]) if isinstance(value, Mapping) else value


@dataclass(frozen=True, slots=True)
class _StoredForm:
    """The serialization format of a class.

    ``fields`` maps the stored names, which are also the arguments of ``make``, to attributes.
    ``maps`` are the fields that are mappings.
    """

    name: str
    make: Callable[..., Any]
    fields: Mapping[str, str]
    maps: Collection[str] = ()


def _build_stored_form(name: str, cls: type, *map_fields: str) -> _StoredForm:
    """Returns the format for a class whose fields are stored under their attribute names."""
    return _StoredForm(
        name, cls, {field.name: field.name for field in fields(cls) if field.init}, map_fields
    )


def _without(form: _StoredForm, field: str) -> _StoredForm:
    return replace(form, fields={k: v for k, v in form.fields.items() if k != field})


def _decode_plan(**field_values: Any) -> ServicePlan:
    maps = {name: FrozenMap(field_values.get(name, {})) for name in _PLAN_MAP_FIELDS}
    return ServicePlan(**field_values | maps)


def _decode_literal(value: Any, dtype: str | None, unit: int | None = None) -> Lit:
    return Lit(value, dtype) if unit is None else DurationLit(value, dtype, unit)


def _decode_view_plan(
    role: str, view: Any, keys: tuple[str, ...], features: tuple[str, ...]
) -> ViewPlan:
    return ViewPlan.from_view(role, view, keys, features)


_METADATA_FIELDS = {name: name for name in ("name", "description", "owner", "tags")}
_FORMS_BY_TYPE: dict[type, _StoredForm] = {
    Aggregated: _build_stored_form("aggregated", Aggregated),
    Aggregation: _StoredForm(
        "aggregation", Aggregation, {name: name for name in _BASIC_AGGREGATION_FIELDS}
    ),
    Call: _build_stored_form("call", Call),
    CapturedFunction: _build_stored_form("captured_function", CapturedFunction),
    Col: _build_stored_form("col", Col),
    ComputedKey: _build_stored_form("computed_key", ComputedKey, "schema"),
    Entity: _StoredForm("entity", Entity, {**_METADATA_FIELDS, "key": "keys", "type": "types"}),
    FeatureService: _build_stored_form("service", FeatureService, "defaults"),
    FeatureView: _build_stored_form("view", FeatureView, "features"),
    Expect: _build_stored_form("expect", Expect, "rows"),
    DurationLit: _build_stored_form("lit", DurationLit),
    Grid: _build_stored_form("grid", Grid),
    Horizon: _build_stored_form("horizon", Horizon),
    Label: _build_stored_form("label", Label, "on"),
    Lit: _build_stored_form("lit", Lit),
    OutputFeature: _build_stored_form("output", OutputFeature),
    FunctionSpec: _build_stored_form("python_function", FunctionSpec),
    Parameter: _build_stored_form("python_parameter", Parameter),
    ResultField: _build_stored_form("python_result", ResultField),
    QueryTime: _build_stored_form("query_time", QueryTime),
    RayData: _build_stored_form("ray_data", RayData, "inputs"),
    Ref: _build_stored_form("ref", Ref),
    RequestPlan: _build_stored_form("request_plan", RequestPlan, "schema"),
    RequestView: _build_stored_form("request_view", RequestView, "request", "features"),
    Select: _build_stored_form("select", Select, "inputs"),
    ServicePlan: _StoredForm(
        "plan", _decode_plan, _build_stored_form("", ServicePlan).fields, _PLAN_MAP_FIELDS
    ),
    Source: _build_stored_form("source", Source, "schema", "units", "read_as"),
    ViewPlan: _StoredForm(
        "view_plan",
        _decode_view_plan,
        {"role": "role", "view": "view", "keys": "key_columns", "features": "features"},
    ),
    ViewRole: _build_stored_form("role", ViewRole, "key"),
    **{kind: _build_stored_form(kind.__name__.lower(), kind) for kind in EXTERNAL_TYPES},
}
_KEY_FIELDS = {FeatureView: "key", ServicePlan: "computed_keys", Source: "derived"}
"""Fields that earlier releases would ignore. Setting one changes the stored name, so they fail."""
_KEYED_FORMS: dict[type, _StoredForm] = {
    FeatureView: _build_stored_form("keyed_view", FeatureView, "features", "key"),
    ServicePlan: replace(_FORMS_BY_TYPE[ServicePlan], name="keyed_plan"),
    Source: replace(_FORMS_BY_TYPE[Source], name="derived_source"),
}
_FORMS_BY_TYPE |= {cls: _without(_FORMS_BY_TYPE[cls], name) for cls, name in _KEY_FIELDS.items()}
_FORMS_BY_NAME = {form.name: form for form in (*_FORMS_BY_TYPE.values(), *_KEYED_FORMS.values())}
_FORMS_BY_NAME["lit"] = _StoredForm("lit", _decode_literal, _FORMS_BY_TYPE[DurationLit].fields)
_FORMS_BY_NAME[_EXTENDED_AGGREGATION] = _build_stored_form(_EXTENDED_AGGREGATION, Aggregation)
