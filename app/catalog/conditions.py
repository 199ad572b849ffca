"""Evaluates conditions such as ``metrics.auc > champion.metrics.auc + 0.01``.

The language is a small subset of Python. Nothing is executed: this module walks the syntax tree and
rejects unsupported nodes. As in SQL, a comparison with a missing value is neither true nor false.
"""

from __future__ import annotations

import ast
import operator
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any

from tondo.app.errors import BadInput
from tondo.features.values.naming import did_you_mean

ConditionVariables = Mapping[str, Any]
"""The variables available to a condition. Unknown names are errors, except in a defaultdict."""
AllowedValues = Mapping[str, Collection[str]]
"""The allowed values of each variable that has a fixed set of values."""
MAX_CONDITION_LENGTH = 500
"""Maximum condition length in characters. This also limits nesting depth and literal size."""
_COMPARISON_OPERATORS: Mapping[type[ast.cmpop], Callable[[Any, Any], bool]] = {
    ast.Eq: operator.eq,
    ast.NotEq: operator.ne,
    ast.Lt: operator.lt,
    ast.LtE: operator.le,
    ast.Gt: operator.gt,
    ast.GtE: operator.ge,
}
_ARITHMETIC_OPERATORS: Mapping[type[ast.operator], Callable[[float, float], float]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: operator.truediv,
}
_NUMBER, _STRING, _BOOLEAN, _GROUP = "a number", "a string", "true or false", "a group"


@dataclass(frozen=True, slots=True)
class ConditionResult:
    """The result of a condition and the values of the variables that it references."""

    holds: bool
    values: Mapping[str, Any]

    @property
    def text(self) -> str:
        """The variable names and values, formatted for display."""
        return ", ".join(f"{name} is {_format_value(value)}" for name, value in self.values.items())


def evaluate(
    condition: str, facts: ConditionVariables, choices: AllowedValues = MappingProxyType({})
) -> ConditionResult:
    """Evaluates a condition. Raises BadInput if it is invalid."""
    evaluator = _Evaluator(facts, choices)
    try:
        result = evaluator.evaluate_boolean(ast.parse(condition.strip(), mode="eval").body)
    except (SyntaxError, ValueError) as error:
        reason = getattr(error, "msg", error)
        raise BadInput(f"{condition!r} is not a valid condition: {reason}", _EXAMPLE_HINT) from None
    except MemoryError, RecursionError:
        raise BadInput("the condition is nested too deeply", _EXAMPLE_HINT) from None
    return ConditionResult(result is True, evaluator.values)


def check_condition(condition: str, examples: ConditionVariables, choices: AllowedValues) -> None:
    """Validates a condition's length and evaluates it on sample values. Raises BadInput."""
    if len(condition) > MAX_CONDITION_LENGTH:
        raise BadInput(
            f"the condition has {len(condition)} characters; the limit is {MAX_CONDITION_LENGTH}"
        )
    evaluate(condition, examples, choices)


_COMPARISON_HINT = (
    "Compare values with < <= > >= == !=, or test list membership: family in ['a.b', 'a.c']."
)
_EXAMPLE_HINT = "For example: metrics.auc > 0.7 and metrics.auc > champion.metrics.auc."


@dataclass(frozen=True, slots=True)
class _Evaluator:
    """Evaluates a condition's syntax tree. None represents a missing value."""

    facts: ConditionVariables
    choices: AllowedValues
    values: dict[str, Any] = field(default_factory=dict)

    def evaluate_boolean(self, node: ast.expr) -> bool | None:
        """Evaluates a syntax node as a boolean.

        A group of fields, such as ``champion``, evaluates to true if it exists.
        """
        value = self._evaluate(node)
        is_group = isinstance(value, Mapping) and not isinstance(value, defaultdict)
        if isinstance(node, ast.Name) and (value is None or is_group):
            return value is not None
        return self._require_type(_BOOLEAN, node, value)  # type: ignore[no-any-return]

    def _evaluate(self, node: ast.expr) -> Any:
        match node:
            case ast.Constant(value=bool() | int() | float() | str() as value):
                return value
            case ast.Name() | ast.Attribute() | ast.Subscript(slice=ast.Constant(value=str())):
                return self._resolve_name(node)
            case ast.BoolOp(op=op, values=parts):
                return _combine_booleans(
                    [self.evaluate_boolean(part) for part in parts], isinstance(op, ast.Or)
                )
            case ast.UnaryOp(op=ast.Not(), operand=part):
                is_true = self.evaluate_boolean(part)
                return None if is_true is None else not is_true
            case ast.UnaryOp(op=ast.USub(), operand=part):
                number = self._require_type(_NUMBER, part, self._evaluate(part))
                return None if number is None else -number
            case ast.BinOp(left=left, op=op, right=right) if type(op) in _ARITHMETIC_OPERATORS:
                numbers = [
                    self._require_type(_NUMBER, part, self._evaluate(part))
                    for part in (left, right)
                ]
                return None if None in numbers else _apply_arithmetic(op, *numbers)
            case ast.Compare(left=left, ops=ops, comparators=others):
                comparisons = zip([left, *others], ops, others, strict=False)
                return _combine_booleans(
                    [self._evaluate_comparison(*comparison) for comparison in comparisons], False
                )
        syntax_hint = "Use names, numbers, strings, and, or, not, in, < <= > >= == != and + - * /."
        raise BadInput(f"{ast.unparse(node)!r} is not allowed in a condition", syntax_hint)

    def _resolve_name(self, node: ast.expr) -> Any:
        """Looks up a variable such as ``champion.metrics.auc`` and records its value."""
        value = self._lookup(node)
        if not isinstance(value, Mapping):
            self.values[ast.unparse(node)] = value
        return value

    def _lookup(self, node: ast.expr) -> Any:
        match node:
            case ast.Name(id=name):
                return _get_member(self.facts, name, name)
            case ast.Attribute(value=whole, attr=name):
                return _get_member(self._lookup(whole), name, ast.unparse(node))
            case ast.Subscript(value=whole, slice=ast.Constant(value=str() as name)):
                return _get_member(self._lookup(whole), name, ast.unparse(node))
        raise BadInput(f"{ast.unparse(node)!r} has no attributes", _EXAMPLE_HINT)

    def _evaluate_comparison(self, left: ast.expr, op: ast.cmpop, right: ast.expr) -> bool | None:
        left_value = self._evaluate_scalar(left)
        if isinstance(op, ast.In | ast.NotIn) and isinstance(right, ast.List | ast.Tuple):
            members = [
                self._evaluate_right_operand(left, left_value, element) for element in right.elts
            ]
            is_member = _combine_booleans(
                [_compare(operator.eq, left_value, member) for member in members], True
            )
            return is_member if is_member is None else is_member == isinstance(op, ast.In)
        if type(op) not in _COMPARISON_OPERATORS:
            raise BadInput(f"unsupported comparison with {ast.unparse(right)!r}", _COMPARISON_HINT)
        return _compare(
            _COMPARISON_OPERATORS[type(op)],
            left_value,
            self._evaluate_right_operand(left, left_value, right),
        )

    def _evaluate_right_operand(self, left: ast.expr, left_value: Any, right: ast.expr) -> Any:
        """Evaluates the right operand and checks that it is compatible with the left."""
        right_value = self._evaluate_scalar(right)
        if left_value is not None:
            self._require_type(_type_name(left_value), right, right_value)
        for node, other_operand in ((left, right), (right, left)):
            allowed_values = self.choices.get(ast.unparse(node))
            if (
                allowed_values
                and isinstance(other_operand, ast.Constant)
                and other_operand.value not in allowed_values
            ):
                message = f"{other_operand.value!r} is not a valid value for {ast.unparse(node)!r}"
                raise BadInput(
                    message, did_you_mean(str(other_operand.value), allowed_values, "values")
                )
        return right_value

    def _evaluate_scalar(self, node: ast.expr) -> Any:
        """Evaluates a node to a scalar. Raises BadInput if the node refers to a group of fields."""
        value = self._evaluate(node)
        if isinstance(value, Mapping):
            message = f"cannot compare {ast.unparse(node)!r}: it is a group of fields"
            raise BadInput(message, f"Compare one of its fields instead. {_EXAMPLE_HINT}")
        return value

    def _require_type(self, expected_type: str, node: ast.expr, value: Any) -> Any:
        """Returns ``value`` after checking that it is None or has the expected type."""
        if value is None or _type_name(value) == expected_type:
            return value
        raise BadInput(
            f"{ast.unparse(node)!r} must be {expected_type}, got {_type_name(value)}", _EXAMPLE_HINT
        )


def _apply_arithmetic(op: ast.operator, left: float, right: float) -> float | None:
    """Applies an arithmetic operator. Returns None on errors such as division by zero."""
    try:
        return _ARITHMETIC_OPERATORS[type(op)](left, right)
    except ArithmeticError:
        return None


def _compare(compare: Callable[[Any, Any], bool], left: Any, right: Any) -> bool | None:
    return None if left is None or right is None else compare(left, right)


def _combine_booleans(operands: list[bool | None], is_or: bool) -> bool | None:
    """Combines operands with ``or`` or ``and``, using three-valued logic."""
    if is_or in operands:
        return is_or
    return None if None in operands else not is_or


def _get_member(parent: Any, name: str, path: str) -> Any:
    if parent is None:
        return None
    if not isinstance(parent, Mapping):
        raise BadInput(f"{path!r}: {_type_name(parent)} has no attributes", _EXAMPLE_HINT)
    if name not in parent and not isinstance(parent, defaultdict):
        raise BadInput(f"unknown name {path!r}", did_you_mean(name, parent, "names"))
    return parent[name]


def _type_name(value: Any) -> str:
    if isinstance(value, bool):
        return _BOOLEAN
    if isinstance(value, int | float):
        return _NUMBER
    return _STRING if isinstance(value, str) else _GROUP


def _format_value(value: Any) -> str:
    if value is None:
        return "missing"
    return f"{value:.6g}" if isinstance(value, float) else repr(value)
