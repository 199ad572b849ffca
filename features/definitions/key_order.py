"""Finds the Python functions whose maps are read in a way that can reveal the order of keys."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from tondo.features.definitions.views import FeatureView, RequestView
from tondo.features.language.expressions import Call, Expr, walk
from tondo.features.language.python_calls import spec_of
from tondo.features.user_code.specs import PYTHON_OP, FunctionSpec

_READERS = (PYTHON_OP, "keys", "values")
_PASSING_OPS = ("coalesce", "fill_null", "if", "previous")


def functions_read_in_order(definitions: Iterable[Any]) -> set[FunctionSpec]:
    """Returns the functions whose map reaches another function, ``keys()`` or ``values()``."""
    features: dict[tuple[str, str], list[Expr]] = {}
    for view in definitions:
        for name, expressions in _feature_expressions(view):
            features.setdefault((view.name, name), expressions)
    pending = [
        (view, arg)
        for (view, _), expressions in features.items()
        for expr in expressions
        for node in walk(expr)
        if isinstance(node, Call) and node.op in _READERS
        for arg in node.args
    ]
    functions = set()
    while pending:
        view, expr = pending.pop()
        if not isinstance(expr, Call):
            for reference in (name[1:] for name in expr.names() if name.startswith("@")):
                owner, _, name = reference.rpartition(":")
                owner = owner or view
                pending += [(owner, each) for each in features.pop((owner, name), ())]
        elif expr.op in _PASSING_OPS:
            pending += [(view, arg) for arg in expr.args]
        elif expr.op == PYTHON_OP:
            spec = spec_of(expr)
            if any(r.name == expr.params[1] and r.dtype.startswith("map") for r in spec.results):
                functions.add(spec)
    return functions


def _feature_expressions(view: Any) -> Iterator[tuple[str, list[Expr]]]:
    if isinstance(view, FeatureView):
        yield from ((name, [*each.expressions()]) for name, each in view.aggregations.items())
        yield from ((name, [expr]) for name, expr in view.derived.items())
    elif isinstance(view, RequestView):
        yield from ((name, [expr]) for name, expr in view.features.items())
