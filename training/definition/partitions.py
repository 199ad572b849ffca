"""Reads a model's ``partition_by``: a key, a request field or a feature."""

from __future__ import annotations

from dataclasses import replace
from typing import Protocol

from tondo.features.definitions.plan import OutputFeature, RequestPlan, ServicePlan
from tondo.features.definitions.views import RequestView
from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Col, Expr, Ref
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean
from tondo.training.definition.kinds import ROW_KINDS

PARTITION_VIEW = "partition_by"
"""The view that turns the value into a string output, unless the service has one."""
PARTITION_OUTPUT = f"{PARTITION_VIEW}__value"
DEFAULT_MIN_ROWS = 500
_DTYPES = ("str", "int", "bool")


def check_partition_fields(
    family: str, name: str, min_rows: int | None, *, framework: str, kind: str, start_from: str
) -> None:
    """Raises DefinitionError if a model cannot be partitioned by ``name``."""
    if not name:
        if min_rows is not None:
            raise DefinitionError(f"{family}: min_rows needs partition_by", "Remove it.")
        return
    if min_rows is not None and min_rows < 2:
        hint = f"The default is {DEFAULT_MIN_ROWS}."
        raise DefinitionError(f"{family}: min_rows must be at least 2", hint)
    if framework not in ("xgboost", "lightgbm"):
        hint = "Give a network the value as a string feature, for which it learns an embedding."
        raise DefinitionError(f"{family}: partition_by needs xgboost or lightgbm", hint)
    if kind not in ROW_KINDS:
        hint = "Remove partition_by. Scores of different models cannot be ranked together."
        raise DefinitionError(f"{family}: a ranking model cannot be partitioned", hint)
    if start_from:
        hint = "Remove one of them."
        raise DefinitionError(f"{family}: start_from does not work with partition_by", hint)


class PartitionedModel(Protocol):
    """The fields of a ``CanvasModel`` that decide its plan."""

    @property
    def family(self) -> str: ...
    @property
    def partition_by(self) -> str: ...
    @property
    def baselines(self) -> tuple[str, ...]: ...


def partition_output(plan: ServicePlan, name: str) -> OutputFeature | None:
    """Returns the output that has the value of ``partition_by`` as a string, if there is one."""
    added = (each for each in plan.outputs if each.view == PARTITION_VIEW)
    output = _find_output(plan, name)
    return next(added, output if output and output.dtype == "str" else None)


def with_partition_output(model: PartitionedModel, plan: ServicePlan) -> ServicePlan:
    """Returns a service's plan with a ``partition_output``. A baseline may lack the value.

    Raises DefinitionError if the model's own service has no such value.
    """
    name, inputs = model.partition_by, _input_types(plan)
    if not name or partition_output(plan, name):
        return plan
    value: Expr
    if name in inputs:
        value, dtype, fields = Col(name), inputs[name], {name: inputs[name]}
    elif output := _find_output(plan, name):
        value, dtype, fields = Ref(output.ref), output.dtype, {}
    elif plan.name in model.baselines:
        return plan
    else:
        raise DefinitionError(
            f"{model.family}: partition_by={name!r} does not name one key, request field or "
            f"feature of service {plan.name!r}",
            did_you_mean(name, [*inputs, *(each.ref for each in plan.outputs)], "names")
            + " A column of the spine needs a RequestView, so that requests send it too.",
        )
    if dtype not in _DTYPES:
        raise DefinitionError(
            f"{model.family}: partition_by={name!r} has the type {dtype}",
            "Choose a string, an integer or a boolean.",
        )
    schema = {**dict.fromkeys(value.names(), dtype), "@value": "str"}
    features = {"value": value if dtype == "str" else value.cast(str)}
    view = RequestView(PARTITION_VIEW, fields, features)
    request = RequestPlan(view, ("value",), tuple(features.items()), schema)
    output = OutputFeature(PARTITION_OUTPUT, PARTITION_VIEW, "value", "str")
    return replace(plan, requests=(*plan.requests, request), outputs=(*plan.outputs, output))


def without_partition_output(plan: ServicePlan) -> ServicePlan:
    """Reverses ``with_partition_output``."""
    if all(each.view != PARTITION_VIEW for each in plan.outputs):
        return plan
    return replace(
        plan,
        requests=tuple(each for each in plan.requests if each.view.name != PARTITION_VIEW),
        outputs=tuple(each for each in plan.outputs if each.view != PARTITION_VIEW),
    )


def partition_source(plan: ServicePlan, name: str) -> str:
    """Returns the key, field or output column that ``partition_by`` names, for erasures."""
    output = None if name in _input_types(plan) else _find_output(plan, name)
    return output.column if output else name


def _find_output(plan: ServicePlan, name: str) -> OutputFeature | None:
    if name in _input_types(plan):
        refs = {
            f"{request.view.name}:{feature}"
            for request in plan.requests
            for feature, expr in request.derived
            if isinstance(expr, Col) and expr.name == name
        }
        return next((each for each in plan.outputs if each.ref in refs), None)
    outputs = without_partition_output(plan).outputs
    matches = [each for each in outputs if name in (each.ref, each.column, each.feature)]
    return matches[0] if len(matches) == 1 else None


def _input_types(plan: ServicePlan) -> dict[str, DType]:
    return {**plan.request_columns, **plan.key_columns}
