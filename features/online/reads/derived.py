"""Computes derived features from request fields and from other features' values."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from tondo.features.algebra.finishing import (
    ValueAndState,
)
from tondo.features.algebra.values import Value
from tondo.features.definitions.plan import RequestPlan
from tondo.features.errors import ValueStateError
from tondo.features.language.compile_row import compile_row
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import Col, Expr
from tondo.features.values.dtypes import DType

Row = Mapping[str, Any]
UNKNOWN_VALUE = Value(None, "error")
EMPTY_VALUE = Value(None, "empty")


class DerivedEvaluator:
    """Computes a derived feature from request fields and other features' values."""

    __slots__ = ("_compute", "_inputs", "_passthrough_column")

    def __init__(self, expr: Expr, schema: Mapping[str, DType], indexes: Mapping[str, int]) -> None:
        self._compute = compile_row(expr, schema)
        self._passthrough_column = expr.name if isinstance(expr, Col) else None
        self._inputs = [(f"@{feature}", indexes[feature]) for feature in feature_references(expr)]

    def program(self) -> tuple[object, ...]:
        """Describes the feature as a step of csrc/values.h."""
        return self._compute, self._passthrough_column, tuple(self._inputs), ValueStateError

    def value(self, values: Sequence[ValueAndState], row: Row, q: int) -> ValueAndState:
        """Computes the feature for a request row at ``q``. An error in any input propagates."""
        if self._passthrough_column is not None:
            value = row[self._passthrough_column]
            return EMPTY_VALUE if value is None else (value, "value")
        if self._inputs:
            row = dict(row)
            for name, index in self._inputs:
                row[name], state = values[index]
                if state == "error":
                    return UNKNOWN_VALUE
        try:
            value = self._compute(row, q)
        except ValueStateError:
            return UNKNOWN_VALUE
        return (value, "value") if value is not None else self._null_value(values)

    def _null_value(self, values: Sequence[ValueAndState]) -> ValueAndState:
        states = {values[index][1] for _, index in self._inputs}
        return Value(
            None, next((s for s in ("expired", "empty", "absent") if s in states), "empty")
        )


def compile_request_features(
    plans: Iterable[RequestPlan], indexes: dict[str, int]
) -> list[DerivedEvaluator]:
    """Compiles the request views' features, and adds each ``role:feature`` to ``indexes``."""
    features = []
    for plan in plans:
        local_indexes = dict(indexes)
        for name, expr in plan.derived:
            features.append(DerivedEvaluator(expr, plan.schema, local_indexes))
            local_indexes[name] = indexes[f"{plan.view.name}:{name}"] = len(indexes)
    return features


def append_derived_values(
    values: list[ValueAndState], features: Iterable[DerivedEvaluator], row: Row, query_time: int
) -> None:
    """Computes derived features in order and appends them to ``values``."""
    for feature in features:
        values.append(feature.value(values, row, query_time))


def native_steps(features: Iterable[DerivedEvaluator]) -> tuple[object, ...]:
    """Returns what the C extension needs to do the work of ``append_derived_values``."""
    return tuple(feature.program() for feature in features)
