"""Compares feature plans output by output."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from tondo.features.definitions.fingerprint import fingerprint_of
from tondo.features.definitions.joined import with_features
from tondo.features.definitions.plan import ServicePlan, select_outputs
from tondo.features.values.frozen import FrozenMap


def changed_outputs(old: ServicePlan, new: ServicePlan) -> set[str]:
    """Returns the output columns of ``new`` that ``old`` lacks or computes differently."""
    if old.fingerprint == new.fingerprint:
        return set()
    columns = (output.column for output in new.outputs)
    return {name for name in columns if _computation(old, name) != _computation(new, name)}


def minimal_plan(plan: ServicePlan, columns: Collection[str]) -> ServicePlan:
    """Returns a plan for some outputs that needs only the keys and fields of their views."""
    subplan = select_outputs(plan, columns)
    return replace(
        subplan,
        requests=tuple(request for request in subplan.requests if request.features),
        computed_keys=tuple(key for view in subplan.views for key in plan.keys_of(view.role)),
        unread=FrozenMap(),
        unread_fields=FrozenMap(),
        unread_ids=FrozenMap(),
    )


def _computation(plan: ServicePlan, column: str) -> Any:
    """Returns comparable data about everything that an output's value depends on."""
    subplan = minimal_plan(plan, [column])
    views = {
        each.role: (with_features(each.view, each.features).fingerprint, each.key_columns)
        for each in subplan.views
    }
    named_expressions = [
        *((f"{r.view.name}:{name}", expr) for r in subplan.requests for name, expr in r.derived),
        *((key.column, key.expr) for key in subplan.computed_keys),
    ]
    expressions = {name: fingerprint_of(expr) for name, expr in named_expressions}
    return views, expressions, subplan.request_columns, [o.dtype for o in subplan.outputs]
