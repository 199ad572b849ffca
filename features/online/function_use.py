"""Finds the Python functions that computing a view or an output calls."""

from __future__ import annotations

from collections.abc import Iterable

from tondo.features.definitions.joined import join_plan
from tondo.features.definitions.key_mappings import key_expressions
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.definitions.views import FeatureView
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Expr
from tondo.features.language.python_calls import python_calls, spec_of
from tondo.features.user_code.specs import FunctionSpec

Functions = frozenset[FunctionSpec]


def event_functions(view: FeatureView) -> Functions:
    """Returns the functions that adding events to a view calls, unlike its derived features."""
    functions = _in_aggregations(view.aggregations.values()) | _in_key(view)
    plan = join_plan(view.source, view.columns_read())
    for joined in plan.views if plan else ():
        functions |= event_functions(joined.view) | _in_features(joined)
    return functions


def plan_functions(plan: ServicePlan) -> Functions:
    """Returns the functions that a plan's outputs depend on."""
    keys = (key.expr for view in plan.views for key in plan.keys_of(view.role))
    derived = (expr for request in plan.requests for _, expr in request.derived)
    return _in_expressions([*keys, *derived]).union(
        *map(_in_features, plan.views), *map(_in_event_inputs, plan.views)
    )


def input_functions(plan: ServicePlan) -> Functions:
    """Returns the functions in event keys and joined columns, whose failures count as nulls."""
    return Functions().union(*map(_in_event_inputs, plan.views))


def _in_event_inputs(view: ViewPlan) -> Functions:
    plan = join_plan(view.view.source, view.source_columns)
    return _in_key(view.view) | (plan_functions(plan) if plan else Functions())


def _in_features(view: ViewPlan) -> Functions:
    derived = (expr for _, expr in view.derived)
    return _in_aggregations(view.aggregations.values()) | _in_expressions(derived)


def _in_key(view: FeatureView) -> Functions:
    return _in_expressions(key_expressions(view.key).values())


def _in_aggregations(aggregations: Iterable[Aggregation]) -> Functions:
    return _in_expressions(expr for each in aggregations for expr in each.expressions())


def _in_expressions(expressions: Iterable[Expr]) -> Functions:
    return frozenset(spec_of(call) for expr in expressions for call in python_calls(expr))
