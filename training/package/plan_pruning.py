"""Prunes a plan to what a part of a model needs."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from tondo.features.definitions.plan import ServicePlan, select_outputs
from tondo.features.values.frozen import FrozenMap
from tondo.training.package.columns import MatrixColumn


def prune_plan(plan: ServicePlan, columns: Sequence[MatrixColumn]) -> ServicePlan:
    """Prunes a plan to the outputs, keys and request fields that ``columns`` need."""
    return narrow_plan(plan, {name for column in columns for name in column.expr.names()})


def narrow_plan(plan: ServicePlan, outputs: Collection[str]) -> ServicePlan:
    """Prunes a plan to these output columns, and the keys and request fields that they need."""
    subplan = select_outputs(plan, outputs)
    requests = tuple(request for request in subplan.requests if request.features)
    keys = tuple(key for view in subplan.views for key in plan.keys_of(view.role))
    unread = {n: dtype for key in keys for n, dtype in key.fields.items() if n in subplan.unread}
    return replace(
        subplan,
        requests=requests,
        unread=FrozenMap(unread),
        unread_fields=FrozenMap(),
        unread_ids=FrozenMap(),
        computed_keys=keys,
    )
