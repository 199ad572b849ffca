"""Computes a role's entity key at request time, from request fields and other views' values."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from tondo.features.algebra.interface import ValueAndState
from tondo.features.definitions.plan import ServicePlan, key_inputs_plan, lookup_rounds
from tondo.features.online.reads.derived import (
    DerivedEvaluator,
    append_derived_values,
    compile_request_features,
)
from tondo.features.online.reads.views import ViewReader


class KeyEvaluator:
    """Computes the key of the view at ``view_index`` from the views at ``input_indexes``."""

    def __init__(self, plan: ServicePlan, views: Sequence[ViewReader], role: str) -> None:
        roles, inputs = [view.role for view in views], key_inputs_plan(plan, role)
        self.view_index = roles.index(role)
        self.input_indexes = [roles.index(view.role) for view in inputs.views]
        refs = (f"{roles[i]}:{name}" for i in self.input_indexes for name in views[i].names)
        indexes = {ref: index for index, ref in enumerate(refs)}
        self._request_features = compile_request_features(inputs.requests, indexes)
        self.parts = [
            (key.column, DerivedEvaluator(key.expr, key.schema, indexes))
            for key in plan.keys_of(role)
        ]

    def set_key(self, row: dict[str, Any], values: list[ValueAndState], query_time: int) -> bool:
        """Writes the key columns to ``row``, and returns False if one of them is an error.

        ``values`` are those of the input views, in order. The list is modified.
        """
        append_derived_values(values, self._request_features, row, query_time)
        is_valid = True
        for column, part in self.parts:
            row[column], state = part.value(values, row, query_time)
            is_valid &= state != "error"
        return is_valid


def compile_key_rounds(plan: ServicePlan, views: Sequence[ViewReader]) -> list[list[KeyEvaluator]]:
    """Returns every view's evaluator by round of lookups, or [] if no key is computed."""
    if not any(plan.keys_of(view.role) for view in views):
        return []
    return [
        [KeyEvaluator(plan, views, view.role) for view in round_views]
        for round_views in lookup_rounds(plan)
    ]
