"""Restores definitions, expressions and plans from the data that ``serial`` writes."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from tondo.features.definitions.derivations import CapturedFunction, RayData, Select
from tondo.features.definitions.labels import Label
from tondo.features.definitions.plan import (
    ComputedKey,
    OutputFeature,
    RequestPlan,
    ServicePlan,
    ViewPlan,
)
from tondo.features.definitions.serial import (
    EVENT_COLUMN,
    EXTENDED_AGGREGATION,
    PART_FORMS,
    SCALAR_MAP_FIELDS,
    StoredForm,
    stored_form,
)
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import FeatureService, FeatureView, RequestView, ViewRole
from tondo.features.durations import Duration
from tondo.features.errors import DamagedData
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import DurationLit, Lit
from tondo.features.values.frozen import FrozenMap

_DURATION_FIELDS = frozenset(
    {"duplicates_within", "fresh", "keep", "lag", "lateness", "max_staleness", "ttl"}
    | {"lookback", "time_limit", "after", "wait", "within", "boundary", "ahead", "step", "shortest"}
)
"""Fields stored as µs. They are restored as durations, since a bare number would be rejected."""


def from_data(data: Any, decode_part: Callable[[Any], Any] | None = None) -> Any:
    """Deserializes the output of ``to_data``. Raises DamagedData for any other data.

    ``decode_part`` takes this function's place for the nested data.
    """
    if not isinstance(data, Mapping):
        return data
    try:
        form, make = _DECODERS[data["is"]]
        field_values = {
            name: data[name] for name in form.fields if name in data
        }  # old data lacks some
        return make(
            **{
                name: _decode_field(name, field_data, form, decode_part or from_data)
                for name, field_data in field_values.items()
            }
        )
    except (KeyError, TypeError) as error:
        raise DamagedData(f"cannot deserialize the stored definition: {error}") from error


def _decode_field(field: str, data: Any, form: StoredForm, decode: Callable[[Any], Any]) -> Any:
    if field in ("value", "default"):
        return _decode_scalar(data)
    if field in _DURATION_FIELDS and type(data) is int and form.name != "plan":
        return Duration(data)
    if field in form.maps and data is not None:
        convert = _decode_scalar if field in SCALAR_MAP_FIELDS else decode
        return {name: convert(entry) for name, entry in data}
    if isinstance(data, list):
        return tuple(_decode_field("", entry, form, decode) for entry in data)
    return decode(data)


def _decode_scalar(value: Any) -> Any:
    if isinstance(value, list):
        return [_decode_scalar(item) for item in value]
    if isinstance(value, Mapping) and "map" in value:
        return {name: _decode_scalar(item) for name, item in value["map"].items()}
    return float(value["float"]) if isinstance(value, Mapping) else value


def _decode_plan(**field_values: Any) -> ServicePlan:
    maps = {name: FrozenMap(field_values.get(name, {})) for name in _form(ServicePlan).maps}
    field_values.update(maps)
    return ServicePlan(**field_values)


def _decode_literal(value: Any, dtype: str | None, unit: int | None = None) -> Lit:
    return Lit(value, dtype) if unit is None else DurationLit(value, dtype, unit)


def _decode_view_plan(
    role: str, view: Any, keys: tuple[str, ...], features: tuple[str, ...]
) -> ViewPlan:
    return ViewPlan.from_view(role, view, keys, features)


def _form(cls: type) -> StoredForm:
    form = stored_form(cls)
    assert form is not None, cls
    return form


_CLASSES: tuple[type, ...] = (
    *PART_FORMS,
    *(CapturedFunction, RayData, Select, Entity, Source, Label),
    *(FeatureService, FeatureView, RequestView, ViewRole),
    *(ComputedKey, OutputFeature, RequestPlan, ServicePlan, ViewPlan),
)
_FACTORIES: dict[type, Callable[..., Any]] = {
    DurationLit: _decode_literal,  # follows Lit, whose stored name it shares
    ServicePlan: _decode_plan,
    ViewPlan: _decode_view_plan,
}
_DECODERS: dict[str, tuple[StoredForm, Callable[..., Any]]] = {
    name: (form, _FACTORIES.get(cls, cls))
    for cls, form in zip(_CLASSES, map(_form, _CLASSES), strict=True)
    for name in (form.name, *(form.extension or ())[1:])
} | dict.fromkeys((EXTENDED_AGGREGATION, EVENT_COLUMN), (_form(Aggregation), Aggregation))
"""Each stored name's form, and the function that builds the object from its fields."""
