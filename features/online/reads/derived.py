# compiled with mypyc
"""Computes derived features from request fields and from other features' values."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, final

from tondo.features.algebra.interface import ValueAndState
from tondo.features.algebra.rows import ValueWriter
from tondo.features.errors import ValueStateError
from tondo.features.language.compile_row import compile_row
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import Col, Expr

if TYPE_CHECKING:
    from tondo.features.definitions.plan import RequestPlan
    from tondo.features.values.dtypes import DType

Row = Mapping[str, Any]
UNKNOWN_VALUE: Final[ValueAndState] = (None, "error")


@final
class DerivedEvaluator:
    """Computes a derived feature from request fields and other features, its ``inputs``."""

    def __init__(self, expr: Expr, schema: Mapping[str, DType], indexes: Mapping[str, int]) -> None:
        self._compute: Final = compile_row(expr, schema)
        self.field: Final[str | None] = expr.name if isinstance(expr, Col) else None
        features = list(feature_references(expr))
        self._names: Final = [f"@{feature}" for feature in features]
        self.inputs: Final = [indexes[feature] for feature in features]

    def value(self, values: Sequence[ValueAndState], row: Row, q: int) -> ValueAndState:
        """Computes the feature for a request row at ``q``, given all earlier features."""
        return self.evaluate([values[index] for index in self.inputs], row, q)

    def read_field(self, row: Row) -> ValueAndState:
        """Returns a feature that is just the request's ``field``."""
        value = row[self.field or ""]
        return value, "empty" if value is None else "value"

    def evaluate(self, inputs: list[ValueAndState], row: Row, q: int) -> ValueAndState:
        """Like ``value``, but given only the inputs. An error in any of them propagates."""
        if self.field is not None:
            return self.read_field(row)
        if len(inputs):
            row = named = dict(row)
            for index, (value, state) in enumerate(inputs):
                if state == "error":
                    return UNKNOWN_VALUE
                named[self._names[index]] = value
        try:
            result = self._compute(row, q)
        except ValueStateError:
            return UNKNOWN_VALUE
        return result, "value" if result is not None else _null_state(inputs)


def _null_state(inputs: list[ValueAndState]) -> str:
    states = [state for _, state in inputs]
    if "expired" in states:
        return "expired"
    return "absent" if "absent" in states and "empty" not in states else "empty"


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


def write_derived_values(
    out: ValueWriter, features: list[DerivedEvaluator], query_time: int
) -> None:
    """Appends the derived features of a view, which read no request fields."""
    for feature in features:
        inputs = [out.value(index) for index in feature.inputs]
        value, state = feature.evaluate(inputs, {}, query_time)
        out.add(value, state)
