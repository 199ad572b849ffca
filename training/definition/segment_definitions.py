"""Reads a model's ``segments``: spine columns, features and named expressions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Call, Col, Expr, QueryTime, Ref, col, ref
from tondo.training.package.python_functions import reject_functions

NamedSegments = Mapping[str, Expr | str]
Segments = NamedSegments | tuple[str | NamedSegments, ...]


def segment_expressions(segments: Segments) -> dict[str, Expr]:
    """Returns each segment's expression by name. Raises DefinitionError for an unusable one."""
    expressions: dict[str, Expr] = {}
    for entry in [segments] if isinstance(segments, Mapping) else segments:
        for name, value in ({entry: entry} if isinstance(entry, str) else entry).items():
            if name in expressions and not isinstance(entry, str):
                raise DefinitionError(f"two segments are named {name!r}", "Rename one of them.")
            expressions[name] = _to_expression(name, value)
    return expressions


def column_names(expr: Expr) -> list[str]:
    """Returns the spine columns that an expression reads."""
    return [leaf.name for leaf in _leaves(expr) if isinstance(leaf, Col)]


def feature_refs(expr: Expr) -> list[str]:
    """Returns the features that an expression reads, as ``view:feature``."""
    return [leaf.name for leaf in _leaves(expr) if isinstance(leaf, Ref)]


def _to_expression(name: str, value: object) -> Expr:
    if not isinstance(value, Expr | str):
        raise DefinitionError(
            f"segment {name!r} cannot be a {type(value).__name__}",
            'Pass a column, a "view:feature" or an expression, such as ref("view:feature") > 0.',
        )
    expr = (ref if ":" in value else col)(value) if isinstance(value, str) else value
    reject_functions(f"segment {name!r}", expr)
    if any(isinstance(leaf, QueryTime) for leaf in _leaves(expr)):
        raise DefinitionError(
            f"segment {name!r} cannot use query_time()", "Read the spine's time column with col()."
        )
    for feature in feature_refs(expr):
        if ":" not in feature or "*" in feature:
            raise DefinitionError(
                f"segment {name!r}: {feature!r} does not name one feature", 'Use "view:feature".'
            )
    return expr


def _leaves(expr: Expr) -> Iterator[Expr]:
    if isinstance(expr, Call):
        for argument in expr.args:
            yield from _leaves(argument)
    else:
        yield expr
