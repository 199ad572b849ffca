"""Computes fingerprints: hashes of definitions that ignore metadata and storage layout."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from typing import Any

from tondo.features.definitions.derivations import Select
from tondo.features.definitions.joined import joined_column, with_features
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.features.definitions.sources import Source
from tondo.features.definitions.sql_text import sql_tokens
from tondo.features.definitions.views import FeatureService, FeatureView, RequestView, ViewRole
from tondo.features.values.naming import declared_table

METADATA_FIELDS = frozenset({"description", "owner", "tags", "deprecated"})
"""Fields that describe a definition without changing its values."""
_FORMAT_FIELDS = frozenset(
    {"dates", "decimal", "encoding", "optional", "read_as", "sheet", "times", "units"}
)
"""Source fields that describe the input format. Rows stored in the lake are converted only once."""
_LAYOUT_FIELDS = frozenset({"bucket_by", "expect", "keep", "partitions", "topic"})
"""Source fields that configure storage and do not affect feature values."""
_UNHASHED_INPUT_FIELDS = ("joins", "name", "schema")


def fingerprint_of(definition: Any) -> str:
    """Hashes a definition's computation and returns a 12-digit SHA-256 hex prefix."""
    return hashlib.sha256(to_canonical_json(fingerprint_data(definition))).hexdigest()[:12]


def matches_fingerprint(view: FeatureView | RequestView, fingerprint: str) -> bool:
    """Whether the view has this fingerprint. Always true while its source has no schema."""
    is_open = isinstance(view, FeatureView) and view.source.is_open
    return is_open or view.fingerprint == fingerprint


def plan_covers(wide: ServicePlan, narrow: ServicePlan) -> bool:
    """Checks whether plan ``wide`` computes all of plan ``narrow``'s outputs identically."""
    return _plan_signature(narrow) <= _plan_signature(wide)


def _plan_signature(plan: ServicePlan) -> set[tuple[Any, ...]]:
    feature_views = {
        (
            view_plan.role,
            view_plan.view.fingerprint,
            view_plan.key_columns,
            *plan.keys_of(view_plan.role),
        )
        for view_plan in plan.views
    }
    request_views = {
        (view_plan.view.name, view_plan.view.fingerprint) for view_plan in plan.requests
    }
    return {
        *feature_views,
        *request_views,
        *((output.column, output.dtype) for output in plan.outputs),
    }


def fingerprint_data(definition: Any) -> Any:
    """Returns the parts of a definition or plan that determine its values.

    Only the source columns that a view reads are included, so adding a column does not change the
    view's fingerprint.
    """
    data = strip_metadata(to_data(definition))
    if isinstance(definition, (FeatureView, RequestView)):
        features = ([name, strip_metadata(to_data(f))] for name, f in definition.features.items())
        data["features"] = sorted(features)
    if isinstance(definition, FeatureView):
        data["source"] = _source_data(definition)
    if isinstance(definition, ServicePlan):
        for name in ("grid", "horizon"):  # they choose the times, not the values at a time
            data.pop(name, None)
        for view_data, plan in zip(data["views"], definition.views, strict=True):
            view_data["view"] = fingerprint_data(plan.view)
    return data


def semantic_data(definition: Any) -> Any:
    """Like ``fingerprint_data``, but also ignores a query's layout and a service's unread columns.

    Released fingerprints of sources and services include both.
    """
    data = fingerprint_data(definition)
    if isinstance(definition, FeatureService):
        for member, entry in zip(definition.views, data["views"], strict=True):
            if isinstance(member, ViewRole):
                entry["view"]["source"] = _source_data(member.view)
            elif isinstance(member, FeatureView):
                entry["source"] = _source_data(member)
    return _with_sql_tokens(data) if isinstance(definition, Source) else data


def _with_sql_tokens(data: Any) -> Any:
    if isinstance(data, dict):
        data = {name: _with_sql_tokens(value) for name, value in data.items()}
        return data | {"sql": sql_tokens(data["sql"])} if data.get("is") == "select" else data
    return [*map(_with_sql_tokens, data)] if isinstance(data, list) else data


def strip_metadata(data: Any) -> Any:
    """Returns serialized data without descriptive fields, such as the owner and tags."""
    if isinstance(data, Mapping) and data.get("is") == "lit":
        return {k: v for k, v in data.items() if k != "unit"}  # the engines read only the number
    if isinstance(data, Mapping) and data.get("is") == "python_function":
        return {k: v for k, v in data.items() if k != "examples"}
    if isinstance(data, Mapping):
        return {
            k: strip_metadata(v)
            for k, v in data.items()
            if not ("is" in data and k in METADATA_FIELDS)
        }
    return [strip_metadata(item) for item in data] if isinstance(data, list) else data


def derivation_digest(source: Source) -> str:
    """Hashes the code and the inputs of a derived source, and returns 12 hex digits."""
    return hashlib.sha256(to_canonical_json(_derivation_data(source))).hexdigest()[:12]


def _derivation_data(source: Source) -> Any:
    """Omits the lookback, which changes no row, and input schemas, which may be inferred later."""
    derived = source.derived
    assert derived is not None, source.name
    inputs = [(name, input_options(input)) for name, input in source.inputs.items()]
    if isinstance(derived, Select):
        return {"sql": sql_tokens(derived.sql), "inputs": dict(inputs), "times": source.times}
    return {"code": derived.code.digest, "inputs": inputs, "times": source.times}


def input_options(source: Source) -> dict[str, Any]:
    """Returns the options that decide which rows a derived table gets from this source."""
    return {k: v for k, v in _source_options(source).items() if k not in _UNHASHED_INPUT_FIELDS}


def _source_options(source: Source) -> dict[str, Any]:
    ignored_fields = _LAYOUT_FIELDS | _FORMAT_FIELDS if source.at is None else _LAYOUT_FIELDS
    data = {k: v for k, v in strip_metadata(to_data(source)).items() if k not in ignored_fields}
    if source.before_image is None:
        del data["before_image"]  # keeps the fingerprints from before this field existed
    if source.derived is not None:
        data |= {"derived": derivation_digest(source), "table": declared_table(source.table)}
    return data


def _source_data(view: FeatureView) -> Any:
    source: Source = view.source
    data = _source_options(source)
    used_columns = set(view.columns_read())
    if source.schema is not None:
        data["schema"] = sorted(
            [n, dtype] for n, dtype in source.schema.items() if n in used_columns
        )
    if data.pop("joins", None) and (join_data := _join_data(source, used_columns)):
        data["joins"] = join_data
    return data


def _join_data(source: Source, used_columns: set[str]) -> list[Any]:
    """Returns the fingerprint data for the joins that ``used_columns`` depend on."""
    joins = []
    for join in source.joined_views:
        features = [n for n in join.view.features if joined_column(join.role, n) in used_columns]
        if features:
            view_data = fingerprint_data(with_features(join.view, features))
            joins.append([join.role, list(join.key_columns), view_data])
    return joins
