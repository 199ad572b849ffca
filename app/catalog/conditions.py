"""The language of conditions such as ``metrics.auc > champion.metrics.auc + 0.01``.

It is a small part of Python's grammar. Nothing runs as code: each part of a condition is computed
here, and whatever has no case below is refused. A value that is not known makes a comparison
neither true nor false, as in SQL.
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

Facts = Mapping[str, Any]
"""Values by name. A ``defaultdict`` accepts every name, another mapping only those that it has."""
Choices = Mapping[str, Collection[str]]
"""The values that a name can have, if they are known."""
LONGEST = 500
"""The most characters of a condition, so that neither its depth nor its numbers grow large."""
_COMPARISONS: Mapping[type[ast.cmpop], Callable[[Any, Any], bool]] = {
    ast.Eq: operator.eq,
    ast.NotEq: operator.ne,
    ast.Lt: operator.lt,
    ast.LtE: operator.le,
    ast.Gt: operator.gt,
    ast.GtE: operator.ge,
}
_ARITHMETIC: Mapping[type[ast.operator], Callable[[float, float], float]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: operator.truediv,
}
_NUMBER, _TEXT, _TRUTH, _GROUP = "a number", "a text", "true or false", "a group"


@dataclass(frozen=True, slots=True)
class Outcome:
    """Whether a condition holds, and the ``values`` by name that decided it."""

    holds: bool
    values: Mapping[str, Any]

    @property
    def text(self) -> str:
        """The values as people read them."""
        return ", ".join(f"{name} is {_shown(value)}" for name, value in self.values.items())


def evaluate(condition: str, facts: Facts, choices: Choices = MappingProxyType({})) -> Outcome:
    """Computes a condition. Raises BadInput for one that ``check`` would refuse."""
    computed = _Computed(facts, choices)
    try:
        holds = computed.truth(ast.parse(condition.strip(), mode="eval").body)
    except (SyntaxError, ValueError) as error:
        why = getattr(error, "msg", error)
        raise BadInput(f"{condition!r} is not a condition: {why}", _EXAMPLE) from None
    except (MemoryError, RecursionError):
        raise BadInput("the condition is nested too deeply", _EXAMPLE) from None
    return Outcome(holds is True, computed.values)


def check(condition: str, examples: Facts, choices: Choices) -> None:
    """Raises BadInput for a condition that cannot be computed from facts like the examples."""
    if len(condition) > LONGEST:
        raise BadInput(f"the condition has {len(condition)} characters, and may have {LONGEST}")
    evaluate(condition, examples, choices)


_COMPARED = "Use < <= > >= == != between values, or in before a list: family in ['a.b', 'a.c']."
_EXAMPLE = "Write for example metrics.auc > 0.7 and metrics.auc > champion.metrics.auc."


@dataclass(frozen=True, slots=True)
class _Computed:
    """Computes the parts of a condition. None is a value that is not known."""

    facts: Facts
    choices: Choices
    values: dict[str, Any] = field(default_factory=dict)

    def truth(self, node: ast.expr) -> bool | None:
        """Whether a part holds. The champion holds if there is one."""
        value = self._value(node)
        is_group = isinstance(value, Mapping) and not isinstance(value, defaultdict)
        if isinstance(node, ast.Name) and (value is None or is_group):
            return value is not None
        return self._of(_TRUTH, node, value)  # type: ignore[no-any-return]

    def _value(self, node: ast.expr) -> Any:
        match node:
            case ast.Constant(value=bool() | int() | float() | str() as value):
                return value
            case ast.Name() | ast.Attribute() | ast.Subscript(slice=ast.Constant(value=str())):
                return self._named(node)
            case ast.BoolOp(op=op, values=parts):
                return _joined([self.truth(part) for part in parts], isinstance(op, ast.Or))
            case ast.UnaryOp(op=ast.Not(), operand=part):
                holds = self.truth(part)
                return None if holds is None else not holds
            case ast.UnaryOp(op=ast.USub(), operand=part):
                number = self._of(_NUMBER, part, self._value(part))
                return None if number is None else -number
            case ast.BinOp(left=left, op=op, right=right) if type(op) in _ARITHMETIC:
                pair = [self._of(_NUMBER, part, self._value(part)) for part in (left, right)]
                return None if None in pair else _result(op, *pair)
            case ast.Compare(left=left, ops=ops, comparators=others):
                sides = zip([left, *others], ops, others, strict=False)
                return _joined([self._compared(*each) for each in sides], False)
        allowed = "Use names, numbers, texts, and, or, not, in, < <= > >= == != and + - * /."
        raise BadInput(f"a condition cannot have {ast.unparse(node)!r}", allowed)

    def _named(self, node: ast.expr) -> Any:
        """The value of a name such as ``champion.metrics.auc`` or ``labels["my-label"]``."""
        value = self._lookup(node)
        if not isinstance(value, Mapping):
            self.values[ast.unparse(node)] = value
        return value

    def _lookup(self, node: ast.expr) -> Any:
        match node:
            case ast.Name(id=name):
                return _member(self.facts, name, name)
            case ast.Attribute(value=whole, attr=name):
                return _member(self._lookup(whole), name, ast.unparse(node))
            case ast.Subscript(value=whole, slice=ast.Constant(value=str() as name)):
                return _member(self._lookup(whole), name, ast.unparse(node))
        raise BadInput(f"{ast.unparse(node)!r} has no names in it", _EXAMPLE)

    def _compared(self, left: ast.expr, op: ast.cmpop, right: ast.expr) -> bool | None:
        one = self._single(left)
        if isinstance(op, ast.In | ast.NotIn) and isinstance(right, ast.List | ast.Tuple):
            others = [self._beside(left, one, each) for each in right.elts]
            is_in = _joined([_compare(operator.eq, one, other) for other in others], True)
            return is_in if is_in is None else is_in == isinstance(op, ast.In)
        if type(op) not in _COMPARISONS:
            raise BadInput(f"{ast.unparse(right)!r} cannot be compared this way", _COMPARED)
        return _compare(_COMPARISONS[type(op)], one, self._beside(left, one, right))

    def _beside(self, left: ast.expr, one: Any, right: ast.expr) -> Any:
        """The value of the right side, which must be one that the left side can have."""
        other = self._single(right)
        if one is not None:
            self._of(_kind(one), right, other)
        for node, beside in ((left, right), (right, left)):
            known = self.choices.get(ast.unparse(node))
            if known and isinstance(beside, ast.Constant) and beside.value not in known:
                what = f"{ast.unparse(node)!r} is never {beside.value!r}"
                raise BadInput(what, did_you_mean(str(beside.value), known, "values"))
        return other

    def _single(self, node: ast.expr) -> Any:
        """A value that can be compared."""
        value = self._value(node)
        if isinstance(value, Mapping):
            what = f"{ast.unparse(node)!r} is a group, which cannot be compared"
            raise BadInput(what, f"Compare its values. {_EXAMPLE}")
        return value

    def _of(self, kind: str, node: ast.expr, value: Any) -> Any:
        """The value, which must be of a kind if it is known."""
        if value is None or _kind(value) == kind:
            return value
        raise BadInput(f"{ast.unparse(node)!r} is {_kind(value)}, but should be {kind}", _EXAMPLE)


def _result(op: ast.operator, left: float, right: float) -> float | None:
    """The result of an operation; None if there is none, as for a division by zero."""
    try:
        return _ARITHMETIC[type(op)](left, right)
    except ArithmeticError:
        return None


def _compare(compare: Callable[[Any, Any], bool], one: Any, other: Any) -> bool | None:
    return None if one is None or other is None else compare(one, other)


def _joined(parts: list[bool | None], is_or: bool) -> bool | None:
    """``or`` or ``and`` of parts, some of which may be unknown."""
    if is_or in parts:
        return is_or
    return None if None in parts else not is_or


def _member(whole: Any, name: str, path: str) -> Any:
    if whole is None:
        return None
    if not isinstance(whole, Mapping):
        raise BadInput(f"{path!r}: there is nothing in {_kind(whole)}", _EXAMPLE)
    if name not in whole and not isinstance(whole, defaultdict):
        raise BadInput(f"there is no {path!r}", did_you_mean(name, whole, "names"))
    return whole[name]


def _kind(value: Any) -> str:
    if isinstance(value, bool):
        return _TRUTH
    if isinstance(value, int | float):
        return _NUMBER
    return _TEXT if isinstance(value, str) else _GROUP


def _shown(value: Any) -> str:
    if value is None:
        return "missing"
    return f"{value:.6g}" if isinstance(value, float) else repr(value)
