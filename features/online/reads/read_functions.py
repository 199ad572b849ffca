"""Finds the Python functions that run when features are read, as opposed to when events arrive."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from tondo.features.definitions.plan import ServicePlan
from tondo.features.language.python_calls import parameter_types, python_calls, spec_of
from tondo.features.language.types import infer_dtype
from tondo.features.online.reads.views import ViewReader
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType


class TypedFunction(NamedTuple):
    """A function with the types of its arguments."""

    spec: FunctionSpec
    dtypes: tuple[DType, ...]


def read_functions(plan: ServicePlan, views: Iterable[ViewReader]) -> tuple[TypedFunction, ...]:
    """Returns the distinct functions that a read of the plan can call."""
    expressions = [(expr, each.schema) for each in plan.requests for _, expr in each.derived]
    for view in views:
        expressions += view.expressions
        expressions += [(key.expr, key.schema) for key in plan.keys_of(view.role)]
    functions = (
        TypedFunction(
            spec_of(call), parameter_types(call, [infer_dtype(arg, schema) for arg in call.args])
        )
        for expr, schema in expressions
        for call in python_calls(expr)
    )
    return tuple(dict.fromkeys(functions))
