"""The reference rules for computed keys.

Each feature is computed on demand, by recursion over the definitions, so no plan or order of rounds
is shared with the engines.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache

from tests.support.features.oracle import Answer, Row, answer, derived_state, rows_of
from tondo.features import FeatureService, FeatureView, RequestView, ViewRole, col
from tondo.features.definitions.plan import ViewPlan
from tondo.features.errors import ValueStateError
from tondo.features.language.compile_row import compile_row
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import Expr

ERROR: Answer = (None, "error")


def service_answers(
    service: FeatureService,
    types: Mapping[str, str],
    sources: Mapping[str, Sequence[Row]],
    row: Row,
    q: int,
    inclusive: bool = False,
) -> dict[str, Answer]:
    """All features by ``role:feature``. ``types`` covers the fields and ``@role:feature``."""
    roles = {m.role: m for m in service.views if isinstance(m, ViewRole)}
    roles |= {m.name: ViewRole(m, m.name) for m in service.views if isinstance(m, FeatureView)}
    requests = {m.name: m for m in service.views if isinstance(m, RequestView)}

    def evaluate(expr: Expr) -> Answer:
        inputs = {f"@{ref}": feature(*ref.split(":")) for ref in feature_references(expr)}
        states = [state for _, state in inputs.values()]
        if "error" in states:
            return ERROR
        try:
            value = compile_row(expr, types)({**row, **{n: v for n, (v, _) in inputs.items()}}, q)
        except ValueStateError:
            return ERROR
        return value, derived_state(states) if value is None else "value"

    @cache
    def look_up(role: str) -> dict[str, Answer]:
        view = roles[role].view
        parts = (roles[role].key.get(name, name) for name in view.entity.keys)
        key = [evaluate(col(part) if isinstance(part, str) else part) for part in parts]
        if ERROR in key:
            return dict.fromkeys(view.features, ERROR)
        plan = ViewPlan.from_view(role, view, view.entity.keys, tuple(view.features))
        events = rows_of(view.source, sources)
        return answer(plan, events, [value for value, _ in key], q, inclusive, delay=service.lag)

    def feature(role: str, name: str) -> Answer:
        return look_up(role)[name] if role in roles else evaluate(requests[role].features[name])

    refs = (name[1:] for name in types if name.startswith("@"))
    return {ref: feature(*ref.split(":")) for ref in refs}
