"""Compares definitions and plans by what they compute."""

from __future__ import annotations

from typing import Any

from tondo.features.definitions.fingerprint import fingerprint_data
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.sql_text import sql_tokens
from tondo.features.definitions.views import (
    FeatureService,
    FeatureView,
    RequestView,
    ViewRole,
    hashed_source,
)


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


def semantic_data(definition: Any) -> Any:
    """Like ``fingerprint_data``, but also ignores a query's layout and a service's unread columns.

    Released fingerprints of sources and services include both.
    """
    data = fingerprint_data(definition)
    if isinstance(definition, FeatureService):
        for member, entry in zip(definition.views, data["views"], strict=True):
            if isinstance(member, ViewRole):
                entry["view"]["source"] = hashed_source(member.view)
            elif isinstance(member, FeatureView):
                entry["source"] = hashed_source(member)
    return _with_sql_tokens(data) if isinstance(definition, Source) else data


def _with_sql_tokens(data: Any) -> Any:
    if isinstance(data, dict):
        data = {name: _with_sql_tokens(value) for name, value in data.items()}
        return data | {"sql": sql_tokens(data["sql"])} if data.get("is") == "select" else data
    return [*map(_with_sql_tokens, data)] if isinstance(data, list) else data
