"""Builds warnings about feature values that are NaN, coarsely rounded or could not be computed."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping

from tondo.features.batch.bad_values import BadValueCounts
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.definitions.views import FeatureView
from tondo.features.findings import Finding
from tondo.features.language.aggregation_kinds import KINDS
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import Expr
from tondo.features.language.previous import without_previous
from tondo.features.language.python_calls import python_calls, spec_of
from tondo.features.language.types import annotate_types, failure_causes
from tondo.features.user_code.failures import FailureExamples
from tondo.features.values.dtypes import DType

_MAX_NAMES = 5
_EXAMPLE_PREFIX = "\nFor example, "
_STRICT_FAILURES = {
    "cast": "cannot be cast|is not (true or|a (whole )?number|an ISO)|has no time zone|0 nor 1",
    "parse_time": "is not a time in",
}
"""Matches a method's possible causes, and the actual errors that a request view's test reports."""


class SizeLimit(str):
    """The cause of an error that only occurs when a collection overflows."""


class _EventFailure(str):
    """The cause of an error inside an aggregation, which a filter on the events can avoid."""


ErrorCauses = dict[str, tuple[str, ...]]
"""The possible causes of an error value, by ``view:feature``."""


def bad_value_remarks(
    plan: ServicePlan, bad_values: BadValueCounts, row_count: int
) -> list[Finding]:
    """Reports the error and NaN values in a join result with ``row_count`` rows."""
    output_refs = [output.ref for output in plan.outputs]
    error_counts = {ref: bad_values.errors[ref] for ref in output_refs if bad_values.errors[ref]}
    nan_counts = {ref: bad_values.nans[ref] for ref in output_refs if bad_values.nans[ref]}
    total_label = f"{row_count:,} row{'s' * (row_count != 1)}"
    causes, failures = _plan_causes(plan) if error_counts else {}, bad_values.failures
    remarks = error_remarks(causes, error_counts, total_label, failures=failures)
    remarks += key_failure_remarks((view.view for view in plan.views), failures)
    if nan_counts:
        remarks.append(
            Finding(
                "nan-values",
                f"Some values are NaN: {_format_counts(nan_counts, total_label)}. One NaN in the "
                "events makes a sum, mean, min or max NaN, and fill_null() does not replace it",
                'Load missing numbers as nulls, or skip NaN with .where(col("x") == col("x")).',
                subject=", ".join(nan_counts),
            )
        )
    return remarks + rounding_remarks(bad_values.coarse)


def rounding_remarks(refs: Collection[str]) -> list[Finding]:
    """Returns a warning about these features' coarsely rounded quantiles, if there are any."""
    if not refs:
        return []
    names = ", ".join(sorted(refs)[:_MAX_NAMES])
    if len(refs) > _MAX_NAMES:
        names += f" and {len(refs) - _MAX_NAMES} more"
    return [
        Finding(
            "rounded-quantile",
            f"Rounding hides much of the variation in {names}. Above 100 values, median() and "
            "quantile() round their inputs by up to 0.8 %, and these inputs are close together",
            'Subtract a typical value, as in median(col("x") - 1000) + 1000, or use '
            "over(events(1000)), which is exact.",
            subject=", ".join(sorted(refs)),
        )
    ]


def error_remarks(
    causes: ErrorCauses,
    errors: Mapping[str, int],
    total_label: str,
    effect: str = "These values are null even after fill_null(), and their online state is error",
    failures: FailureExamples | None = None,
    recompute_hint: str = "",
) -> list[Finding]:
    """Returns warnings about values that could not be computed, grouped by cause.

    ``total_label`` is a formatted row count, such as "9 rows". ``recompute_hint`` replaces the
    advice about the data where a function may have failed.
    """
    groups: dict[tuple[tuple[str, ...], str], dict[str, int]] = {}
    unreported = dict(failures or {})
    known_causes = set(map(function_failure_cause, unreported))
    for ref, count in errors.items():
        reasons = causes[ref]
        if known_causes.intersection(reasons):
            reasons = tuple(cause for cause in reasons if not isinstance(cause, SizeLimit))
        groups.setdefault((reasons, _error_hint(reasons, recompute_hint)), {})[ref] = count
    return [
        Finding(
            "value-errors",
            f"Some values could not be computed: {_format_counts(counts, total_label)}. "
            f"{'Possible causes' if len(reasons) > 1 else 'Cause'}: {'; '.join(reasons)}. {effect}",
            f"{hint}{_take_examples(reasons, unreported)}",
            subject=", ".join(counts),
        )
        for (reasons, hint), counts in groups.items()
    ]


def _take_examples(causes: Collection[str], unreported: FailureExamples) -> str:
    """Removes and formats the failures of the functions that the causes name."""
    names = [name for name in unreported if function_failure_cause(name) in causes]
    return "".join(f"{_EXAMPLE_PREFIX}{unreported.pop(name)}" for name in names)


def without_tracebacks(finding: Finding) -> Finding:
    """Removes the examples of failures from a finding, since they can have an entity's data."""

    def shorten(text: str) -> str:
        start, has_example, _ = text.partition(_EXAMPLE_PREFIX)
        return f"{start} To see a traceback, join these features." if has_example else text

    return finding.reworded(shorten)


def function_failure_cause(function_name: str) -> str:
    """Returns the cause that ``failure_causes`` gives for a call of this function."""
    return f"a failure of the function {function_name}"


def key_failure_remarks(
    views: Iterable[FeatureView], failures: FailureExamples, recompute_hint: str = ""
) -> list[Finding]:
    """Warns about failed functions that compute the keys of events, which no error count shows."""
    remarks = (
        Finding(
            "value-errors",
            f"The key of {view.name} uses a function that failed. An event whose key cannot be "
            f"computed belongs to no entity.{' ' * bool(recompute_hint)}{recompute_hint}"
            f"{_EXAMPLE_PREFIX}{failures[spec_of(call).name]}",
            subject=view.name,
        )
        for view in views
        for part in view.key.values()
        if isinstance(part, Expr)
        for call in python_calls(part)
        if spec_of(call).name in failures
    )
    return list(dict.fromkeys(remarks))


def _error_hint(causes: Collection[str], recompute_hint: str) -> str:
    hints = []
    if recompute_hint and any(cause.startswith(function_failure_cause("")) for cause in causes):
        hints.append(recompute_hint)
    elif any(isinstance(cause, _EventFailure) for cause in causes):
        hints.append("Correct the data, or filter out these events with .where().")
    elif not all(isinstance(cause, SizeLimit) for cause in causes):
        hints.append("Correct the data, or handle these values with when().")
    for method, pattern in _STRICT_FAILURES.items():
        if any(re.search(pattern, cause) for cause in causes):
            hints.append(f"With strict=False, {method}() returns null instead of failing.")
    if any(isinstance(cause, SizeLimit) for cause in causes):
        hints.append("To stay within the limit, use a shorter window or fewer distinct values.")
    return " ".join(hints)


def _format_counts(counts: Mapping[str, int], total_label: str) -> str:
    top_counts = sorted(counts.items(), key=lambda item: -item[1])[:_MAX_NAMES]
    text = ", ".join(f"{ref} in {count:,}" for ref, count in top_counts) + f" of {total_label}"
    omitted_count = len(counts) - len(top_counts)
    return (
        f"{text}, and {omitted_count} more feature{'s' * (omitted_count > 1)}"
        if omitted_count
        else text
    )


def view_error_causes(view: ViewPlan) -> ErrorCauses:
    """Returns the possible error causes of each planned feature. Most have none."""
    columns = view.view.source.view_columns
    retractions = ["more before-images than rows"] if view.view.source.before_image else []
    causes = {
        f"{view.role}:{name}": (
            *dict.fromkeys(_aggregation_causes(aggregation, columns)),
            *retractions,
        )
        for name, aggregation in view.aggregations.items()
    }
    for name, expr in view.derived:
        causes[f"{view.role}:{name}"] = _derived_causes(view.role, expr, view.schema, causes)
    return causes


def _plan_causes(plan: ServicePlan) -> ErrorCauses:
    causes = {
        ref: feature_causes
        for view in plan.views
        for ref, feature_causes in view_error_causes(view).items()
    }
    for view_plan in plan.views:
        keys = plan.keys_of(view_plan.role)
        functions = {spec_of(call).name for key in keys for call in python_calls(key.expr)}
        for name in view_plan.features if keys else ():
            ref, key_cause = f"{view_plan.role}:{name}", f"an error in the key of {view_plan.role}"
            function_causes = map(function_failure_cause, sorted(functions))
            causes[ref] = tuple(dict.fromkeys((*causes[ref], key_cause, *function_causes)))
    for request in plan.requests:
        view = request.view.name
        for name, expr in request.derived:
            causes[f"{view}:{name}"] = _derived_causes(view, expr, request.schema, causes)
    return causes


def _aggregation_causes(aggregation: Aggregation, columns: Mapping[str, DType]) -> Iterator[str]:
    aggregation = without_previous(aggregation)
    for expr in aggregation.expressions():
        yield from map(_EventFailure, failure_causes(annotate_types(expr, columns)))
    input_expr = aggregation.of
    if (
        aggregation.kind == "sum"
        and input_expr is not None
        and annotate_types(input_expr, columns).dtype == "int"
    ):
        yield _EventFailure("a 64-bit integer overflow")
    if limit := KINDS[aggregation.kind].limit:
        yield SizeLimit(limit)
    if aggregation.group is not None:
        group = repr(aggregation.group) if isinstance(aggregation.group, str) else "an expression"
        yield SizeLimit(f"more than 1,000 groups by {group}")


def _derived_causes(
    view: str, expr: Expr, schema: Mapping[str, DType], causes: ErrorCauses
) -> tuple[str, ...]:
    refs = (name if ":" in name else f"{view}:{name}" for name in feature_references(expr))
    inherited_causes = (cause for ref in refs for cause in causes.get(ref, ()))
    return tuple(dict.fromkeys((*inherited_causes, *failure_causes(annotate_types(expr, schema)))))
