"""Finds conditions that are always true or always false."""

from __future__ import annotations

import math
import operator
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from tondo.features.findings import Finding
from tondo.features.language.composition import aggregations_in
from tondo.features.language.expressions import Call, Expr, Lit
from tondo.features.language.feature_text import format_feature
from tondo.features.language.functions.registry import FUNCTIONS
from tondo.features.values.frozen import structural_key

_ORDERING_OPS = ("lt", "le", "gt", "ge")
_Constraint = tuple[Expr, bool]
"""A condition and its required truth value."""


def dead_condition_warnings(expr: Expr) -> Iterator[Finding]:
    """Yields a warning for each innermost condition that is always true or always false.

    The caller prepends the feature name to each warning.
    """
    if not isinstance(expr, Call):
        return
    if nested_warnings := [text for arg in expr.args for text in dead_condition_warnings(arg)]:
        yield from nested_warnings
    elif expr.op == "and" and not is_satisfiable([(expr, True)]):
        yield Finding(
            "dead-condition",
            f"has the condition {format_feature(expr)}, which is never true. Conditions "
            "combined with & or chained where() calls must all hold",
            "To match either condition, use | or is_in([…]).",
            severity="error",
        )
    elif expr.op == "or" and not is_satisfiable([(expr, False)]):
        yield Finding(
            "dead-condition",
            f"has the condition {format_feature(expr)}, which is never false",
            "To require both conditions, use & instead of |.",
            severity="error",
        )
    elif expr.op in _ORDERING_OPS and not is_satisfiable([(expr, True)]):
        for values in filter(None, map(value_range, expr.args)):
            yield Finding(
                "dead-condition",
                f"has the condition {format_feature(expr)}, which is never true: the "
                f"value ranges from {values[0]} to {values[-1]}.",
                severity="error",
            )
    elif expr.op == "if":
        yield from _unreachable_cases(expr)


def _unreachable_cases(case_expr: Expr) -> Iterator[Finding]:
    earlier_cases: list[_Constraint] = []
    while isinstance(case_expr, Call) and case_expr.op == "if":
        condition, _, case_expr = case_expr.args
        if is_satisfiable([(condition, True)]) and not is_satisfiable(
            [*earlier_cases, (condition, True)]
        ):
            yield Finding(
                "dead-condition",
                f"never reaches the case {format_feature(condition)}, because the first "
                "matching condition wins",
                "Put the narrower condition first.",
                severity="error",
            )
        # With several inputs, the condition may be null rather than false.
        if len(condition.names()) + len(aggregations_in(condition)) == 1:
            earlier_cases.append((condition, False))


def is_satisfiable(outcomes: Iterable[_Constraint]) -> bool:
    """Checks whether any non-NaN input satisfies all (condition, expected result) pairs.

    Returns True if satisfiability cannot be determined.
    """
    constraints_by_subject: dict[Any, tuple[Expr, list[tuple[Call, bool]]]] = {}
    for call, result in (
        constraint for outcome in outcomes for constraint in _implied_constraints(*outcome)
    ):
        subjects = [arg for arg in call.args if not isinstance(arg, Lit)]
        if len(subjects) == 1:
            _, constraints = constraints_by_subject.setdefault(
                structural_key(subjects[0]), (subjects[0], [])
            )
            constraints.append((call, result))
    return all(
        _has_solution(subject, constraints)
        for subject, constraints in constraints_by_subject.values()
    )


def _implied_constraints(expr: Expr, result: bool) -> Iterator[tuple[Call, bool]]:
    """Yields the comparison results implied by ``expr`` evaluating to ``result``."""
    if not isinstance(expr, Call):
        return
    if expr.op == "not":
        yield from _implied_constraints(expr.args[0], not result)
    elif expr.op == ("and" if result else "or"):
        for arg in expr.args:
            yield from _implied_constraints(arg, result)
    elif expr.op in (*_ORDERING_OPS, "eq", "ne", "is_in"):
        yield expr, result


def _has_solution(subject: Expr, constraints: Sequence[tuple[Call, bool]]) -> bool:
    """Returns whether any value of ``subject`` satisfies all the comparisons.

    A comparison's result can only change at its constant, so it is sufficient to test each constant
    and its neighboring values.
    """
    literals = [arg for call, _ in constraints for arg in call.args if isinstance(arg, Lit)]
    constants: list[Any] = [each.value for each in literals]
    values: Sequence[Any]
    if len({getattr(each, "unit", None) for each in literals if each.value}) > 1:
        return True  # a duration may not have been converted yet
    if all(isinstance(each, str) for each in constants):
        values = ["", *constants, *(f"{each}\0" for each in constants)]
    elif all(isinstance(each, int | float) and abs(each) < 2**53 for each in constants):
        next_values = (math.nextafter(each, math.inf) for each in constants)
        values = value_range(subject) or [-math.inf, *constants, *next_values]
    else:
        return True
    return any(
        all(_evaluate(call, value) == result for call, result in constraints) for value in values
    )


def _evaluate(call: Call, value: Any) -> bool:
    left_operand, *right_operands = (
        arg.value if isinstance(arg, Lit) else value for arg in call.args
    )
    return (
        left_operand in right_operands
        if call.op == "is_in"
        else getattr(operator, call.op)(left_operand, *right_operands)
    )


def value_range(expr: Expr) -> range | None:
    """Returns the possible values of a calendar part or of ``bins``, and otherwise None."""
    if not isinstance(expr, Call) or expr.op not in FUNCTIONS:
        return None
    if expr.op == "bins":
        return range(len(expr.args))
    part = FUNCTIONS[expr.op].calendar
    return None if part is None else part.values
