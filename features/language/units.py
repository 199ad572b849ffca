"""Converts the durations in expressions to the unit of what they are combined with.

The engines know only plain numbers: a difference of times is in seconds, a duration in µs. This
pass works out what each node measures and rewrites the places where the two meet. It changes
nothing else, so other definitions keep their fingerprints, and running it twice is harmless.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import TypeVar

from tondo.features.aggregations import COUNTS, Aggregation
from tondo.features.dtypes import DType
from tondo.features.durations import HOUR, MILLISECOND, MINUTE, SECOND, duration, is_multiple
from tondo.features.errors import DefinitionError
from tondo.features.language.derivation import located
from tondo.features.language.expressions import Call, Col, DurationLit, Expr, Lit, Ref
from tondo.features.language.scalar_functions import TIME_PARTS

Feature = TypeVar("Feature", bound=Aggregation | Expr)

_COMPARISONS = frozenset({"eq", "ne", "lt", "le", "gt", "ge", "is_in"})
_SAME_UNIT = frozenset({"add", "sub", "mod", "clip", "fill_null", "if"})
_UNIT_OF_ARGUMENT = frozenset({"abs", "neg", "floor", "ceil", "cast"})
_UNIT_OF_EVENTS = frozenset({"sum", "mean", "min", "max", "first", "last", "stddev"})


class Kind(Enum):
    """What a value measures."""

    TIME = auto()
    LENGTH = auto()
    """A length of time in a known unit."""
    COUNT = auto()
    """A number without a unit."""
    RATIO = auto()
    """A difference of times divided by a duration."""
    CONSTANT = auto()
    UNKNOWN = auto()
    PENDING = auto()
    """It depends on another view, which only a service resolves."""


@dataclass(frozen=True, slots=True)
class Quantity:
    """What a value measures. For a length, ``unit`` is the µs that 1 stands for.

    ``is_duration`` means that the length comes from ``days()`` or the like.
    """

    kind: Kind
    unit: float = 0
    is_duration: bool = False

    @property
    def needs_unit(self) -> bool:
        """Whether it is a duration that has not been converted to seconds or a larger unit."""
        return self.is_duration and self.unit < SECOND


_TIME, _COUNT, _UNKNOWN = Quantity(Kind.TIME), Quantity(Kind.COUNT), Quantity(Kind.UNKNOWN)
_CONSTANT, _PENDING = Quantity(Kind.CONSTANT), Quantity(Kind.PENDING)
_SECONDS, _MICROSECONDS = Quantity(Kind.LENGTH, SECOND), Quantity(Kind.LENGTH, 1)


@dataclass(frozen=True, slots=True, eq=False)
class _Term:
    """A converted expression, and what it measures."""

    expr: Expr
    quantity: Quantity

    @property
    def kind(self) -> Kind:
        return self.quantity.kind


def says_microseconds(name: str) -> bool:
    """Whether the name of a column or feature states that it is in microseconds."""
    return name.lower().endswith(("_us", "_usec", "_micros", "_microseconds"))


def assumed(name: str, dtype: DType) -> Quantity:
    """What a feature measures of which only a test value is known: a number is in seconds."""
    if dtype == "time":
        return _TIME
    return _MICROSECONDS if says_microseconds(name) else _SECONDS


class Units:
    """Converts the expressions over some columns, and records what features measure.

    ``features`` and ``measured`` say what other views' features and some columns measure.
    ``constants`` collects, by feature, the numbers that were combined with seconds.
    """

    def __init__(
        self,
        columns: Mapping[str, DType],
        features: Mapping[str, Quantity] | None = None,
        measured: Mapping[str, Quantity] | None = None,
    ) -> None:
        self._columns, self._measured = columns, measured or {}
        self.features = dict(features or {})
        self.constants: dict[str, list[Lit]] = {}
        self._feature = ""

    def convert(self, expr: Expr) -> Expr:
        """The expression with consistent units. Raises DefinitionError if a unit is unclear."""
        return self._term(expr).expr

    def convert_all(
        self, place: str, features: Mapping[str, Feature], order: Sequence[str]
    ) -> dict[str, Feature]:
        """The same for the features of a view; ``order`` lists the derived ones."""
        converted = dict(features)
        for name in (*(name for name in features if name not in order), *order):
            self._feature, feature = name, features[name]
            with located(f"{place}:{name}"):
                result, quantity = self._converted(feature)
            if quantity.kind in (Kind.UNKNOWN, Kind.CONSTANT):
                quantity = _MICROSECONDS if says_microseconds(name) else _UNKNOWN
            converted[name], self.features[name] = result, quantity  # type: ignore[assignment]
        return converted

    def _converted(self, feature: Aggregation | Expr) -> tuple[Aggregation | Expr, Quantity]:
        if isinstance(feature, Expr):
            term = self._term(feature)
            return term.expr, term.quantity
        value = None if feature.of is None else self._term(feature.of)
        condition = None if feature.condition is None else self.convert(feature.condition)
        of = None if value is None else value.expr
        if of is not feature.of or condition is not feature.condition:
            feature = replace(feature, of=of, condition=condition)
        if value is None or feature.kind in COUNTS:
            return feature, _COUNT
        return feature, value.quantity if feature.kind in _UNIT_OF_EVENTS else _UNKNOWN

    def _term(self, expr: Expr) -> _Term:
        if not isinstance(expr, Call):
            return _Term(expr, self._leaf(expr))
        if self._corrects_by_hand(expr):
            return _Term(expr, _COUNT)
        terms = [self._term(arg) for arg in expr.args]
        if expr.op == "if":
            values, quantity = self._in_one_unit(terms[1:])
            return _Term(_with_args(expr, [terms[0], *values]), quantity)
        if expr.op in ("add", "sub") and any(term.kind is Kind.TIME for term in terms):
            return _with_time(expr, *terms)
        if expr.op in _SAME_UNIT or expr.op in _COMPARISONS:
            terms, quantity = self._in_one_unit(terms)
            return _Term(_with_args(expr, terms), quantity if expr.op in _SAME_UNIT else _COUNT)
        if expr.op in ("div", "floordiv"):
            terms, quantity = self._quotient(*terms)
        else:
            quantity = _product(*terms) if expr.op == "mul" else _result(expr, terms[0].quantity)
        return _Term(_with_args(expr, terms), quantity)

    def _leaf(self, expr: Expr) -> Quantity:
        if isinstance(expr, DurationLit):
            return Quantity(Kind.LENGTH, expr.unit, is_duration=True)
        if isinstance(expr, Lit):
            return _TIME if expr.dtype == "time" else _CONSTANT
        if isinstance(expr, Ref):
            return self.features.get(expr.name, _PENDING)
        if not isinstance(expr, Col) or self._columns.get(expr.name) == "time":
            return _TIME
        if expr.name not in self._columns:
            return _PENDING  # type checking reports the name
        by_name = _MICROSECONDS if says_microseconds(expr.name) else _UNKNOWN
        return self._measured.get(expr.name, by_name)

    def _corrects_by_hand(self, expr: Call) -> bool:
        """Whether it is ``(t1 - t2) / days(1) * 1e6``, which is right without a conversion."""
        if expr.op != "mul":
            return False
        for ratio, factor in (expr.args, expr.args[::-1]):
            if _number(factor) == SECOND and isinstance(ratio, Call) and ratio.op == "div":
                seconds, divisor = ratio.args
                # With seconds(1), it could also be a conversion to microseconds.
                is_constant = isinstance(divisor, Lit) and divisor.value != SECOND
                if is_constant and self._leaf(divisor).unit in (0, 1):
                    term = self._term(seconds)
                    return term.expr is seconds and term.quantity.unit == SECOND
        return False

    def _in_one_unit(self, terms: list[_Term]) -> tuple[list[_Term], Quantity]:
        """Values that are compared, added or chosen from, and the quantity that they share."""
        kinds = {term.kind for term in terms} - {Kind.CONSTANT}
        if Kind.TIME in kinds:
            return terms, _TIME  # type checking refuses times that are mixed with numbers
        if Kind.PENDING in kinds:
            return terms, _PENDING
        lengths = [term.quantity for term in terms if term.kind is Kind.LENGTH]
        units = {length.unit for length in lengths}
        if any(length.needs_unit for length in lengths):
            if kinds != {Kind.LENGTH} and units == {MILLISECOND}:
                return terms, _UNKNOWN  # days(7) / 1000 names the other side's unit
            if kinds != {Kind.LENGTH}:
                raise _unclear(terms)
            if len(units) == 1:
                return terms, Quantity(Kind.LENGTH, units.pop(), is_duration=True)
            if not all(q.unit == SECOND or (q.is_duration and q.unit == 1) for q in lengths):
                raise _unclear(terms)
            terms, units = [_in_seconds(term) for term in terms], {SECOND}
        if units == {SECOND}:
            self._note_constants(terms)
        if len(units) == 1:
            return terms, Quantity(Kind.LENGTH, units.pop())
        if not kinds:
            return terms, _CONSTANT
        return terms, Quantity(kinds.pop()) if len(kinds) == 1 and not units else _UNKNOWN

    def _quotient(self, a: _Term, b: _Term) -> tuple[list[_Term], Quantity]:
        terms = [a, b]
        if Kind.PENDING in (a.kind, b.kind):
            return terms, _PENDING
        if b.kind is Kind.LENGTH:
            terms, _ = self._in_one_unit(terms)
            if a.kind is not Kind.LENGTH:
                return terms, _UNKNOWN
            divisor = terms[1].quantity
            is_converted = divisor.is_duration and divisor.unit == SECOND
            return terms, Quantity(Kind.RATIO) if is_converted else _COUNT
        if a.kind is not Kind.LENGTH:
            return terms, _product(a, b, is_quotient=True)
        if a.quantity.needs_unit and b.kind is Kind.UNKNOWN:
            raise _unclear(terms)  # a ratio if the divisor is a length, else a shorter length
        if a.quantity.unit == SECOND:
            self._note_constants([b])
        return terms, _rescaled(a.quantity, _number(b.expr) or 1)

    def _note_constants(self, terms: list[_Term]) -> None:
        for constant in (term.expr for term in terms):
            if not isinstance(constant, Lit) or constant.dtype not in ("int", "float"):
                continue
            self.constants.setdefault(self._feature, []).append(constant)
            number = _number(constant)
            if number and constant.is_new and _lost_its_unit(number):
                raise DefinitionError(
                    f"{number!r} is combined with seconds, but looks like "
                    f"{duration(round(number))} in microseconds",
                    "Use a duration, with any float on its right: days(1) * 1.5, not "
                    f"1.5 * days(1). If you do mean seconds, write seconds({round(number)}).",
                )


def _lost_its_unit(number: float) -> bool:
    """Whether a plain number of seconds must be a duration in µs, such as ``1.5 * days(1)``."""
    size = abs(number)
    if not math.isfinite(size) or size == float(f"{size:.0e}") or size > 10**16:
        return False  # 1e9 and the like stand for "never"
    if size >= 10**10:
        return is_multiple(size, MILLISECOND)
    return isinstance(number, float) and is_multiple(size, MINUTE / 2)


def _number(expr: Expr) -> float | None:
    """The value of a numeric constant that is not a duration."""
    if type(expr) is Lit and isinstance(expr.value, int | float) and expr.dtype != "time":
        return expr.value
    return None


def _with_args(call: Call, terms: Sequence[_Term]) -> Call:
    args = tuple(term.expr for term in terms)
    is_same = all(new is old for new, old in zip(args, call.args, strict=True))
    return call if is_same else Call(call.op, args, call.params)


def _in_seconds(term: _Term) -> _Term:
    if not term.quantity.needs_unit:
        return term
    expr, seconds = term.expr, replace(term.quantity, unit=SECOND)
    if isinstance(expr, DurationLit) and isinstance(expr.value, int | float):
        return _Term(DurationLit(expr.value / SECOND, "float", SECOND), seconds)
    return _Term(Call("div", (expr, Lit(float(SECOND), "float"))), seconds)


def _with_time(call: Call, a: _Term, b: _Term) -> _Term:
    """A sum or difference with a time: the seconds between two times, or a time that is moved."""
    time, other = (a, b) if a.kind is Kind.TIME else (b, a)
    unchanged = _with_args(call, [a, b])
    if call.op == "sub" and (other.kind is Kind.TIME or time is b):
        return _Term(unchanged, _SECONDS)
    if other.kind is Kind.PENDING:
        return _Term(unchanged, _SECONDS if call.op == "sub" else _PENDING)
    if other.kind is not Kind.LENGTH:
        return _Term(unchanged, _TIME)  # type checking refuses it
    if other.quantity.unit not in (1, SECOND):
        raise _unclear([other])
    moved = Call(call.op, (time.expr.cast(int), _whole_microseconds(other)))
    return _Term(moved.cast("time"), _TIME)


def _whole_microseconds(length: _Term) -> Expr:
    expr, unit = length.expr, length.quantity.unit
    if isinstance(expr, Lit) and expr.dtype == "int" and unit == 1:
        return expr
    if unit != 1:
        expr = Call("mul", (expr, Lit(float(unit), "float")))
    return Call("add", (expr, Lit(0.5, "float"))).floor().cast(int)


def _product(a: _Term, b: _Term, *, is_quotient: bool = False) -> Quantity:
    kinds = {a.kind, b.kind}
    if Kind.PENDING in kinds:
        return _PENDING
    if Kind.RATIO in kinds and not is_quotient and SECOND in (_number(a.expr), _number(b.expr)):
        raise DefinitionError(
            "a difference of times is divided by a duration, and then multiplied by a million",
            "Leave out the factor: the division already gives the true ratio. For microseconds, "
            "multiply the difference itself by 1e6.",
        )
    lengths = [term for term in (a, b) if term.kind is Kind.LENGTH]
    if len(lengths) == 1:
        factor = _number((b if lengths[0] is a else a).expr)
        return _rescaled(lengths[0].quantity, 1 / factor if factor else 1)
    if lengths:  # (t1 - t2) * seconds(1) takes the difference as a number of seconds
        durations = [term.quantity for term in lengths if term.quantity.needs_unit]
        return durations[0] if len(durations) == 1 else _UNKNOWN
    if kinds == {Kind.CONSTANT}:
        return _CONSTANT
    return _UNKNOWN if Kind.UNKNOWN in kinds else _COUNT


def _rescaled(length: Quantity, divisor: float) -> Quantity:
    """The quantity after a division: by 2 it is half as long, by 3,600 it is in another unit."""
    unit = length.unit * divisor
    for known in (1, MILLISECOND, SECOND, MINUTE):
        if math.isclose(unit, known):
            return replace(length, unit=known)
    is_nanoseconds = math.isclose(unit, 1e-3) and not length.is_duration
    return replace(length, unit=unit) if is_multiple(unit, HOUR) or is_nanoseconds else length


def _result(call: Call, argument: Quantity) -> Quantity:
    """What the result of any other operation measures."""
    if call.op == "cast" and call.params[0] == "time":
        return _TIME
    if call.op == "cast" and argument.kind is Kind.TIME:
        return _MICROSECONDS if call.params[0] == "int" else _UNKNOWN
    if call.op in _UNIT_OF_ARGUMENT:
        return argument
    return _COUNT if call.op in TIME_PARTS or call.op == "length" else _UNKNOWN


def _unclear(terms: Sequence[_Term]) -> DefinitionError:
    others = (term.expr for term in terms if not term.quantity.needs_unit)
    names = [name.removeprefix("@") for expr in others for name in expr.names()]
    what = f"a number from {names[0]!r}" if names else "a number"
    return DefinitionError(
        f"a duration is combined with {what} whose unit is not clear",
        "Divide the duration by that number's unit: days(7) / seconds(1), days(7) / days(1), or "
        "int(days(7)) for microseconds. A plain difference of times needs none of these.",
    )
