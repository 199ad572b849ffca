"""Computes field-by-field diffs between two versions of a resource."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, fields
from typing import Any

from tondo.app.catalog.changes import UNCHANGED
from tondo.app.catalog.default_slo import with_default_slo
from tondo.app.catalog.derivations import describe_derivation
from tondo.app.catalog.model_differences import CODE_FIELD, format_value
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.results import FieldDifference, ResourceChange, ResourceDiff
from tondo.app.catalog.specs import readable_spec
from tondo.features.definitions.derivations import RayData, Select
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import (
    Definition,
    FeatureService,
    FeatureView,
    ViewRole,
    joined_views,
)
from tondo.features.durations import duration
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Expr
from tondo.features.language.feature_text import format_feature

_DURATION_FIELDS = frozenset(
    {"boundary", "duplicates_within", "hop", "keep", "lag", "lateness", "max_staleness", "ttl"}
)
_DERIVED_FIELDS = frozenset({"name", "keys", "types", "joined"})
"""Fields omitted from diffs, because they repeat the resource name or derive from other fields."""


@dataclass(frozen=True, slots=True)
class Difference:
    """A changed field. ``old`` or ``new`` is None if that value is missing or empty."""

    field: str
    old: Any
    new: Any

    def data(self) -> FieldDifference:
        """Returns the difference as a JSON-serializable dict."""
        return {"field": self.field, "old": self.old, "new": self.new}


def diff_resources(old: Resource | None, new: Resource | None) -> tuple[Difference, ...]:
    """Returns the fields that differ. Pass None for a resource that does not exist."""
    old_fields, new_fields = _flatten_resource(old), _flatten_resource(new)
    names = dict.fromkeys([*new_fields, *old_fields])
    differences = (Difference(name, old_fields.get(name), new_fields.get(name)) for name in names)
    return tuple(difference for difference in differences if difference.old != difference.new)


def changed_nested_definitions(old: Resource | None, new: Resource | None) -> tuple[str, ...]:
    """Returns the addresses of nested definitions that changed between ``old`` and ``new``.

    A view, for example, contains its entity and its source.
    """
    old_definitions, new_definitions = _nested_definitions(old), _nested_definitions(new)
    return tuple(
        address
        for address, data in new_definitions.items()
        if address in old_definitions and old_definitions[address] != data
    )


def diff_planned_changes(
    changes: Iterable[ResourceChange], before: Iterable[Resource], after: Iterable[Resource]
) -> list[ResourceDiff]:
    """Annotates each planned change with the fields and nested definitions that differ."""
    old_by_address, new_by_address = (
        {resource.address: resource for resource in resources} for resources in (before, after)
    )
    new_by_address = {
        address: with_default_slo(each, old_by_address.get(address))
        for address, each in new_by_address.items()
    }
    diffs: list[ResourceDiff] = []
    for change in changes:
        if change["action"] != UNCHANGED:
            address = f"{change['kind']}/{change['name']}"
            resource_pair = old_by_address.get(address), new_by_address.get(address)
            diffs.append(
                {
                    "action": change["action"],
                    "kind": change["kind"],
                    "name": change["name"],
                    "fields": [each.data() for each in diff_resources(*resource_pair)],
                    "parts": list(changed_nested_definitions(*resource_pair)),
                }
            )
    return diffs


def _flatten_resource(resource: Resource | None) -> dict[str, Any]:
    if resource is None:
        return {}
    definition = resource.definition
    metadata = {"project": resource.project, "labels": resource.labels, "origin": resource.origin}
    if definition is not None:
        content = _definition_fields(definition)
    else:
        metadata = {"owner": resource.owner, "description": resource.description, **metadata}
        spec = readable_spec(resource.kind, resource.spec)
        content = _model_fields(spec) if resource.kind == "ModelFamily" else _flatten("spec", spec)
    pairs = (*content, *_flatten("metadata", metadata))
    return {name: value for name, value in pairs if value not in (None, "", [])}


def _model_fields(spec: dict[str, Any]) -> Iterator[tuple[str, Any]]:
    """Names a model's fields as its file does. Its code is one short digest."""
    definition, code = spec.pop("definition", {}), spec.pop("code", {})
    yield from _flatten("spec", spec | {"code": code.get("digest", "")[:12]})
    for name in (each for each in definition if each != CODE_FIELD):
        for path, value in _flatten(name, definition[name]):
            yield path, format_value(value) if isinstance(value, float) else value


def _definition_fields(definition: Definition) -> Iterator[tuple[str, Any]]:
    for field in fields(definition):
        value = getattr(definition, field.name)
        if field.name in _DURATION_FIELDS and not isinstance(value, str | None):
            yield field.name, duration(value)
        elif isinstance(value, Select | RayData):
            yield from _flatten(field.name, describe_derivation(value))
        elif field.name not in _DERIVED_FIELDS and not field.name.startswith("_"):
            yield from _flatten(field.name, value)


def _flatten(path: str, value: Any) -> Iterator[tuple[str, Any]]:
    """Flattens nested mappings into (dotted path, value) pairs."""
    if isinstance(value, Mapping):
        for name, child in value.items():
            yield from _flatten(f"{path}.{name}", child)
    else:
        yield path, _display_value(value)


def _display_value(value: Any) -> Any:
    if isinstance(value, Aggregation | Expr):
        return format_feature(value)
    if isinstance(value, ViewRole):
        keys = "".join(f", {key}={_display_value(column)}" for key, column in value.key.items())
        return f"{value.view.name} as {value.role}{keys}"
    if isinstance(value, list | tuple):
        return [_display_value(item) for item in value]
    return getattr(value, "name", value)  # nested definitions are shown by name


def _nested_definitions(resource: Resource | None) -> dict[str, Any]:
    definition = resource.definition if resource is not None else None
    parts: list[Any] = []
    if isinstance(definition, Source):
        parts = [*(join.view for join in joined_views(definition)), *definition.inputs.values()]
    elif isinstance(definition, FeatureView):
        parts = [definition.entity, definition.source]
    elif isinstance(definition, FeatureService):
        parts = [m.view if isinstance(m, ViewRole) else m for m in definition.views]
    definitions = (part for part in parts if not isinstance(part, str))
    return {f"{type(part).__name__}/{part.name}": to_data(part) for part in definitions}
