"""Derives what models must know about list and map features from their definitions."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.views import Feature
from tondo.features.language.aggregation_kinds import KINDS
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import map_leaves
from tondo.features.language.expressions import Call, Col, Expr, Lit, Ref
from tondo.features.language.types import infer_dtype
from tondo.features.values.dtypes import DType, is_list

_NON_GROWING_OPS = ("drop_nulls", "reverse", "slice", "sort", "unique")
_MAX_PADDED_LENGTH = 1_000


def gathered_keys(expr: Expr) -> tuple[str, ...]:
    """Returns the keys that a ``gather`` call reads from a map, or () for any other expression."""
    if isinstance(expr, Call) and expr.op == "gather":
        return tuple(map(str, expr.params[1:]))
    return ()


def gathered_output(expr: Expr) -> str:
    """Returns the service output that a ``gather`` call reads directly, or ""."""
    if isinstance(expr, Call) and expr.op == "gather" and isinstance(expr.args[0], Col):
        return expr.args[0].name
    return ""


class OutputDefinitions:
    """Follows expressions over a plan's output columns back to the aggregations behind them."""

    def __init__(self, plan: ServicePlan) -> None:
        self._features: dict[str, Feature] = {}
        self._dtypes: dict[str, DType] = dict(plan.request_columns)
        for view in plan.views:
            self._add(view.role, [*view.aggregations.items(), *view.derived], view.dtypes)
        for request in plan.requests:
            self._add(request.view.name, request.derived, request.dtypes)

    def _add(
        self, role: str, features: Iterable[tuple[str, Feature]], dtypes: Mapping[str, DType]
    ) -> None:
        def to_column(leaf: Expr) -> Expr:
            if not isinstance(leaf, Ref):
                return leaf
            return Col(leaf.name.replace(":", "__") if ":" in leaf.name else f"{role}__{leaf.name}")

        for name, feature in features:
            column = f"{role}__{name}"
            self._dtypes[column] = dtypes[name]
            self._features[column] = (
                map_leaves(feature, to_column) if isinstance(feature, Expr) else feature
            )

    def _resolve(self, feature: Feature) -> Feature:
        while isinstance(feature, Col) and feature.name in self._features:
            feature = self._features[feature.name]
        return feature

    def has_counts(self, expr: Expr) -> bool:
        """Whether a map holds counts, so that a missing key means zero."""
        feature = self._resolve(expr)
        return isinstance(feature, Aggregation) and (
            KINDS[feature.kind].is_count or feature.kind == "histogram"
        )

    def max_length(self, expr: Expr) -> int:
        """Returns a list's maximum length, or 0 if it must be taken from the data."""
        is_alias = isinstance(expr, Col) and isinstance(self._features.get(expr.name), Col)
        feature = self._resolve(expr)
        if is_alias and isinstance(feature, Aggregation) and not feature.event_columns:
            return 0  # as in earlier releases, whose models must rebuild with the same inputs
        return self._length_bound(expr)

    def _length_bound(self, expr: Expr) -> int:
        feature = self._resolve(expr)
        if isinstance(feature, Aggregation):
            return feature.k or len(feature.quantiles)
        if not isinstance(feature, Call):
            return 0
        if feature.op == "concat_list":
            lengths = [self._length_bound(arg) if self._is_list(arg) else 1 for arg in feature.args]
            return sum(lengths) if all(lengths) else 0
        if feature.op not in _NON_GROWING_OPS:
            return len(gathered_keys(feature))
        bounds = (self._length_bound(feature.args[0]), _slice_length(feature))
        return min(filter(None, bounds), default=0)

    def _is_list(self, expr: Expr) -> bool:
        return not isinstance(expr, Lit) and is_list(infer_dtype(expr, self._dtypes))


def _slice_length(call: Call) -> int:
    """Returns the maximum length of a slice such as ``[:3]`` or ``[-3:]``, or 0 if it has none."""
    match call.op, call.params:
        case "slice", (int(start), int(stop)) if (start < 0) == (stop < 0):
            length = stop - start
        case "slice", (int(start), _):
            length = -start
        case _:
            length = 0
    return length if 0 < length <= _MAX_PADDED_LENGTH else 0
