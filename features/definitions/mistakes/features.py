"""Warnings for feature definitions that are valid but likely to be mistakes."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from tondo.features.definitions.expectations import Expect
from tondo.features.definitions.mistakes.dead_conditions import dead_condition_warnings, value_range
from tondo.features.definitions.mistakes.keys import ambiguous_field_warnings, labeled_keys
from tondo.features.definitions.nested import feature_aggregations
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import Feature, FeatureService, FeatureView, RequestView
from tondo.features.durations import duration
from tondo.features.findings import Finding
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import aggregations_in
from tondo.features.language.expressions import Call, Col, Expr, Lit, walk
from tondo.features.language.functions.casts import CAST_OPS
from tondo.features.language.functions.registry import FUNCTIONS
from tondo.features.language.previous import uses_previous
from tondo.features.language.python_calls import calls_python
from tondo.features.values.naming import short_name

_COMPARISON_OPS = frozenset({"eq", "ne", "lt", "le", "gt", "ge", "is_in"})
_BOOLEAN_OPS = {
    op
    for op, function in FUNCTIONS.items()
    if {overload.result for overload in function.overloads} == {"bool"}
}
_PATTERN_FUNCTIONS = {
    **dict.fromkeys(("contains", "starts_with", "ends_with"), "matches(…)"),
    "count_matches": "extract_all(…).length()",
    "replace": "replace_all(…)",
    "split": "extract_all(…) with a pattern for the parts",
}
"""The functions that take literal text, each with its counterpart for patterns."""
_NULL_PROPAGATING_OPS = _COMPARISON_OPS | {
    "add",
    "sub",
    "mul",
    "div",
    "floordiv",
    "mod",
    "pow",
    "clip",
}
_PATTERN_SYNTAX = re.compile(
    r"^\^\w|\w\$$|\.\*|\\[dws]|\w\|\w|^%\w+%$|\[\^?\w-\w|\][+*]"
    r"|\.\+|\(\?[i:P]|^\\[.|$+*?()\[bDWS]\+?$|\w\\\.\w|^\[[^\w\]]{2,}\]$|^ \+$|^[,;]\|[,; ]"
)
_EXPRESSION_REPR = re.compile(r"(Col|Ref)\(name=")


def definition_warnings(definitions: Sequence[tuple[str, object]]) -> Iterator[Finding]:
    """Yields warnings about likely mistakes, given pairs of an address and a definition."""
    views = {each.name: each for _, each in definitions if isinstance(each, FeatureView)}
    for address, definition in definitions:
        if isinstance(definition, FeatureView | RequestView):
            for name, feature in definition.features.items():
                yield from (
                    each.about(f"{definition.name}:{name}", f"{address}: {name} ")
                    for each in feature_problems(feature)
                )
        if isinstance(definition, FeatureView):
            warnings = (
                *_boolean_count_warnings(definition),
                *_quoted_column_warnings(definition),
                *_lasting_error_warnings(definition),
            )
            yield from (each.about(address, f"{address}: ") for each in dict.fromkeys(warnings))
        yield from (each.about(address, f"{address}: ") for each in _option_problems(definition))
        yield from (
            each.about(address, f"{address}: ") for each in _key_problems(definition, views)
        )


def _key_problems(definition: object, views: Mapping[str, FeatureView]) -> Iterator[Finding]:
    for name, expr, view in labeled_keys(definition):
        if isinstance(expr, Call):  # a constant key is intentional
            yield from (each.about(view.name, f"{name} ") for each in feature_problems(expr))
            yield from _quoted_columns(name, [expr], view.source)
    if isinstance(definition, FeatureService):
        yield from ambiguous_field_warnings(definition, views)


def _boolean_count_warnings(view: FeatureView) -> Iterator[Finding]:
    columns = view.source.schema or {}
    for name, feature in feature_aggregations(view):
        flag, is_count = feature.of, feature.kind == "count" and feature.condition is None
        if is_count and isinstance(flag, Col) and columns.get(flag.name) == "bool":
            yield Finding(
                "count-of-condition",
                f"{name} also counts events where {flag.name} is false",
                f"To count only true values, use count().where(col({flag.name!r})). To count "
                f"true and false values, use count().where(col({flag.name!r}).is_not_null()).",
                subject=f"{view.name}:{name}",
                severity="error",
            )


def _lasting_error_warnings(view: FeatureView) -> Iterator[Finding]:
    for name, feature in feature_aggregations(view):
        if feature.kind not in ("first", "last") or feature.window or feature.event_count:
            continue
        if feature.of is not None and calls_python(feature.of):
            is_newest = feature.kind == "last" and feature.group is None and not feature.is_distinct
            window = f"events({feature.k or 1})" if is_newest else "days(365)"
            yield Finding(
                "lasting-error",
                f"{name} has no window, so it stays an error once its function fails for any "
                "of an entity's events",
                f"Add a window, such as .over({window}), or call the function on the result "
                f"of {feature.kind}().",
                subject=f"{view.name}:{name}",
            )


def _quoted_column_warnings(view: FeatureView) -> Iterator[Finding]:
    for name, feature in feature_aggregations(view):
        yield from _quoted_columns(name, feature.expressions(), view.source)


def _quoted_columns(name: str, expressions: Iterable[Expr], source: Source) -> Iterator[Finding]:
    """Warns if then() or otherwise() gets a column name, which is treated as a string literal."""
    columns = source.schema or {}
    nodes = (node for expr in expressions for node in walk(expr))
    conditionals = (node for node in nodes if isinstance(node, Call) and node.op == "if")
    values = (arg.value for each in conditionals for arg in each.args[1:] if isinstance(arg, Lit))
    for text in dict.fromkeys(v for v in values if columns.get(str(v)) == "str"):
        yield Finding(
            "python-constant",
            f"{name} returns the literal {text!r}",
            f"To read the column, use col({text!r}).",
            subject=name,
        )


def _option_problems(definition: object) -> Iterator[Finding]:
    for option, prerequisite in _ignored_options(definition):
        yield Finding(
            "ignored-option",
            f"{option} has no effect without {prerequisite}",
            f"Set both, or remove {option}.",
        )
    if isinstance(definition, FeatureView) and (column := _forgotten_key(definition)):
        yield Finding(
            "missing-entity-key",
            f"entity {definition.entity.name} has no key, so the features are over all rows",
            f"Set key={column!r}, or name the entity 'everyone' if that is intended.",
        )
    if isinstance(definition, FeatureView) and _may_count_requests_twice(definition):
        yield Finding(
            "request-counted-twice",
            "including_request() cannot tell a request from a streamed event with the same "
            "values, and degrades its response",
            f"Set event_id= on source {definition.source.name}, and send that column with "
            "each request.",
        )
    if isinstance(definition, FeatureView) and (ttl := definition.ttl) is not None:
        windows = [each.window or 0 for each in definition.aggregations.values()]
        if windows and all(windows) and ttl < max(windows):
            yield Finding(
                "ignored-option",
                f"ttl={duration(ttl)} has no effect: it only applies to unwindowed features",
                "Shorten the windows, or remove ttl=.",
            )
    if isinstance(definition, FeatureView) and uses_previous(*definition.aggregations.values()):
        source = definition.source
        is_by_entity = not source.event_id and source.bucket_by in definition.event_key_columns
        if source.stream and source.partitions > 1 and not (is_by_entity or source.topic):
            yield Finding(
                "event-order",
                "previous() follows the order in which events become known, and the "
                f"partitions of {source.name} can reorder an entity's events within one push",
                "Push them separately, or use one partition.",
            )
    if isinstance(definition, Source) and isinstance(expectations := definition.expect, Expect):
        if expectations.keep and expectations.keep != 1:
            yield Finding(
                "suspicious-value",
                f"Expect(keep={expectations.keep!r}) is read as True, so rows that violate a "
                "rule are still included",
                "Pass True or False.",
            )
        for name, rule in expectations.rows.items():
            yield from (each.about(name, f"the rule {name!r} ") for each in feature_problems(rule))


def _forgotten_key(view: FeatureView) -> str | None:
    """Returns the column that a keyless entity is named after. Feast would take it as the key."""
    if view.entity.keys:
        return None

    def stem(name: str) -> str:
        return name.lower().removesuffix("id").removesuffix("_").removesuffix("s")

    entity = stem(short_name(view.entity.name))
    return next((name for name in view.source.schema or () if stem(name) == entity), None)


def _may_count_requests_twice(view: FeatureView) -> bool:
    includes_request = any(each.includes_request for each in view.aggregations.values())
    return includes_request and view.source.stream is not None and not view.source.event_id


def _ignored_options(definition: object) -> Iterator[tuple[str, str]]:
    """Yields (option, missing prerequisite) for each option that is set but has no effect."""
    if isinstance(definition, Source) and definition.duplicates_within and not definition.event_id:
        yield "duplicates_within=", "event_id="
    if isinstance(definition, FeatureView):
        if definition.hop and not any(each.window for each in definition.aggregations.values()):
            yield "hop=", "a window, such as .over(days(7))"
    elif isinstance(definition, FeatureService):
        if definition.on_stale == "error" and definition.max_staleness is None:
            yield "on_stale=", "max_staleness="
    elif isinstance(definition, Source) and definition.stream is None:
        if definition.lateness is not None and definition.available_at == definition.event_time:
            yield "lateness=", "available_at= or stream="
        if definition.partitions > 1:
            yield "partitions=", "stream="
        if definition.topic is not None:
            yield "topic=", "stream="


def feature_problems(feature: Feature) -> Iterator[Finding]:
    """Yields warnings about a feature or expression. The caller prepends the feature name."""
    parts: list[Feature] = [*aggregations_in(feature)]
    if isinstance(feature, Expr):
        parts.append(feature)
    yield from dict.fromkeys(text for part in parts for text in _direct_problems(part))


def _direct_problems(feature: Feature) -> Iterator[Finding]:
    """Yields warnings about a feature, without looking inside nested aggregations."""
    if _is_accidental_constant(feature):
        yield Finding(
            "python-constant",
            "is computed from a constant. Python evaluates `is None` and `isinstance` "
            "immediately, before any data is read",
            "Use is_null() or is_not_null().",
            severity="error",
        )
    if isinstance(feature, Aggregation):
        if (
            feature.kind == "count"
            and isinstance(feature.of, Call)
            and feature.of.op in _BOOLEAN_OPS
        ):
            yield Finding(
                "count-of-condition",
                "also counts events where the condition is false",
                "To count only matching events, use count().where(…).",
                severity="error",
            )
        expressions = feature.expressions()
    else:
        expressions = (feature,)
    nodes = (node for expr in expressions for node in walk(expr))
    problems = [text for node in nodes for text in _node_problems(node)]
    yield from dict.fromkeys(
        problems or (t for expr in expressions for t in dead_condition_warnings(expr))
    )


def _is_accidental_constant(feature: Feature) -> bool:
    """Returns whether Python reduced the feature to a constant, as in ``col("x") is None``."""
    value = feature.of if isinstance(feature, Aggregation) else feature
    while isinstance(value, Call) and value.op in CAST_OPS:
        value = value.args[0]
    if not isinstance(value, Lit):
        return False
    if not isinstance(feature, Aggregation):
        return value.dtype == "bool"
    # Some constants are intentional: last(True) flags any event, and sum(1) counts events.
    is_count = value.dtype == "bool" and feature.kind in ("count", "sum")
    return is_count or value.value == 0 or feature.kind == "mean"


def _replaces_with_group(call: Call) -> bool:
    if call.op != "replace":
        return False
    pattern, value = map(str, call.params[:2])
    return "(" in pattern and re.search(r"[$\\]\d", value) is not None


def _node_problems(node: Expr) -> Iterator[Finding]:
    if (
        isinstance(node, Lit)
        and isinstance(node.value, str)
        and _EXPRESSION_REPR.search(node.value)
    ):
        yield Finding(
            "python-constant",
            f"contains the literal {node.value!r}: str() and f-strings do not read a column",
            "To concatenate columns, use col('a') + '_' + col('b').cast(str).",
            severity="error",
        )
    if not isinstance(node, Call):
        return
    constants = [arg.value for arg in node.args if isinstance(arg, Lit)]
    if node.op in _PATTERN_FUNCTIONS and (node.op != "replace" or node.params[2]):
        for text in (*node.params, *constants)[:1]:
            if _PATTERN_SYNTAX.search(str(text)) or _replaces_with_group(node):
                yield Finding(
                    "literal-pattern",
                    f"matches {text!r} literally: {node.op}() does not support patterns",
                    f"For a regular expression, use {_PATTERN_FUNCTIONS[node.op]}.",
                )
    if node.op in _COMPARISON_OPS and any(
        isinstance(c, float) and math.isnan(c) for c in constants
    ):
        yield Finding(
            "dead-condition",
            "compares with NaN, which never equals any value",
            "Use is_null() for missing values, and is_nan() for NaN.",
            severity="error",
        )
    if node.op in _NULL_PROPAGATING_OPS and None in constants:
        yield Finding(
            "dead-condition",
            "operates on None, so the result is always null",
            "To test for null, use is_null().",
            severity="error",
        )
    conditions = {"if": node.args[:1], "and": node.args, "or": node.args}.get(node.op, ())
    for value in (c.value for c in conditions if isinstance(c, Lit) and c.dtype == "bool"):
        yield Finding(
            "python-constant",
            f"has the constant {value} as a condition. Python evaluates `x is None` and 'a' "
            "== 'b' before any data is read",
            "Use x.is_null() or col('a') == 'b' instead.",
            severity="error",
        )
    operand = node.args[0]
    if (
        node.op in ("eq", "ne", "is_in", "position")
        and isinstance(operand, Call)
        and (values := value_range(operand))
    ):
        for constant in (each for each in constants if each not in values):
            yield Finding(
                "dead-condition",
                f"compares {operand.op}() with {constant!r}, but its values range from "
                f"{values[0]} to {values[-1]}.{' Monday is 0.' * (operand.op == 'weekday')}",
                severity="error",
            )
