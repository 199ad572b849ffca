"""Converts the durations in expressions to the unit of what they are combined with.

The engines know only plain numbers: a difference of times is in seconds, a duration in µs. This
pass works out what each node measures and rewrites the places where the two meet. It changes
nothing else, so other definitions keep their fingerprints, and running it twice is harmless.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import TypeVar

from tondo.features.aggregations import COUNTS, Aggregation
from tondo.features.dtypes import DType
from tondo.features.durations import DAY, HOUR, MILLISECOND, MINUTE, SECOND, duration, is_multiple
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
    POWER = auto()
    """Any other power of a length of time, such as a rate."""
    COUNT = auto()
    """A number without a unit."""
    RATIO = auto()
    """A number in which lengths of time cancel, after one of them was converted."""
    CONSTANT = auto()
    UNKNOWN = auto()
    PENDING = auto()
    """It depends on another view, which only a service resolves."""


@dataclass(frozen=True, slots=True)
class Quantity:
    """What a value measures. For a length, ``unit`` is the µs that 1 stands for.

    ``is_duration`` means that the length comes from ``days()`` or the like. ``power`` is the
    exponent of time: -1 for a rate per ``unit``, where 0 is an unclear unit. For a ratio, ``unit``
    is the factor that would have corrected it by hand.
    """

    kind: Kind
    unit: float = 0
    is_duration: bool = False
    power: float = 1

    @property
    def has_unit(self) -> bool:
        """Whether it is a length of time, or a power of one."""
        return self.kind in (Kind.LENGTH, Kind.POWER)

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
    ``mixed`` collects the features that still combine microseconds with seconds.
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
        self.mixed: set[str] = set()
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
        if feature.kind == "variance":
            return feature, _raised(value.quantity, 2)
        return feature, value.quantity if feature.kind in _UNIT_OF_EVENTS else _UNKNOWN

    def _term(self, expr: Expr) -> _Term:
        if not isinstance(expr, Call):
            return _Term(expr, self._leaf(expr))
        if self._corrects_by_hand(expr):
            return _Term(expr, _COUNT)
        if expr.op in ("mul", "div", "floordiv"):
            return self._product(expr)
        terms = [self._term(arg) for arg in expr.args]
        if expr.op == "if":
            values, quantity = self._in_one_unit(terms[1:])
            return _Term(_with_args(expr, [terms[0], *values]), quantity)
        if expr.op in ("add", "sub") and any(term.kind is Kind.TIME for term in terms):
            return _with_time(expr, *terms)
        if expr.op in _SAME_UNIT or expr.op in _COMPARISONS:
            terms, quantity = self._in_one_unit(terms)
            return _Term(_with_args(expr, terms), quantity if expr.op in _SAME_UNIT else _COUNT)
        return _Term(_with_args(expr, terms), _result(expr, terms[0].quantity))

    def _leaf(self, expr: Expr) -> Quantity:
        if isinstance(expr, DurationLit):
            return Quantity(Kind.LENGTH, expr.unit, is_duration=True)
        if isinstance(expr, Lit):
            return _TIME if expr.dtype == "time" else _CONSTANT
        if isinstance(expr, Ref):
            return self.features.get(expr.name, _PENDING)
        if not isinstance(expr, Col) or self._columns.get(expr.name) == "time":
            return _TIME
        if expr.name not in self._columns and not says_microseconds(expr.name):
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
        lengths = [term.quantity for term in terms if term.quantity.has_unit]
        units, powers = {q.unit for q in lengths}, {q.power for q in lengths}
        if any(length.needs_unit for length in lengths):
            has_other = not kinds <= {Kind.LENGTH, Kind.POWER}
            if has_other and units == {MILLISECOND}:
                return terms, _UNKNOWN  # days(7) / 1000 names the other side's unit
            if has_other or len(powers) > 1:
                raise _unclear(terms)
            if len(units) == 1:
                return terms, replace(lengths[0], is_duration=True)
        if len(powers) > 1:
            return terms, _UNKNOWN
        if self._must_convert(terms):
            terms, units = [_in_seconds(term) for term in terms], {SECOND}
        if units == {SECOND} and powers == {1}:
            self._note_constants([term.expr for term in terms])
        if len(units) == 1:
            return terms, replace(lengths[0], unit=units.pop(), is_duration=False)
        if not kinds:
            return terms, _CONSTANT
        return terms, Quantity(kinds.pop()) if len(kinds) == 1 and not units else _UNKNOWN

    def _must_convert(self, terms: Sequence[_Term]) -> bool:
        """Whether microseconds meet seconds. Raises DefinitionError for other mixed durations."""
        timed = [term for term in terms if term.quantity.has_unit]
        units = {term.quantity.unit for term in timed}
        has_duration = any(term.quantity.needs_unit for term in timed)
        if units != {1, SECOND}:
            if has_duration and len(units) > 1:
                raise _unclear(terms)
            return False
        if has_duration:
            return True
        # A name is too weak a reason to change a value: sales_us may be those of a country.
        self.mixed.add(self._feature)
        return False

    def _product(self, call: Call) -> _Term:
        """A product or quotient, whose factors are taken together so that order does not matter."""
        factors = list(_factors(call, 1))
        terms, signs = [self._term(expr) for expr, _ in factors], [sign for _, sign in factors]
        if any(term.kind is Kind.PENDING for term in terms):
            return _Term(_with_factors(call, iter(terms)), _PENDING)
        if sum(term.quantity.has_unit for term in terms) < 2:
            return self._in_pairs(call, iter(terms))
        quantity = _as_duration(terms, signs)
        if quantity is None:
            terms, quantity = self._of_lengths(terms, signs)
            self._note_factors(call, quantity)
        return _Term(_with_factors(call, iter(terms)), quantity)

    def _of_lengths(self, terms: list[_Term], signs: list[int]) -> tuple[list[_Term], Quantity]:
        """The factors of a product of several lengths or rates in one unit, and its quantity."""
        powers = {
            term: term.quantity.power * sign
            for term, sign in zip(terms, signs, strict=True)
            if term.quantity.has_unit
        }
        durations = [term for term in powers if term.quantity.needs_unit]
        if len({t.quantity.unit for t in durations}) == 1 and not sum(powers[t] for t in durations):
            powers = {term: power for term, power in powers.items() if term not in durations}
        power, units = sum(powers.values()), {term.quantity.unit for term in powers}
        converted = [t for t in powers if t.quantity.is_duration and t.quantity.unit == SECOND]
        if self._must_convert([*powers]):
            converted += [term for term in powers if term.quantity.unit == 1]
            terms, units = [_in_seconds(t) if t in powers else t for t in terms], {SECOND}
        if not power:
            by_hand = float(SECOND) ** -sum(powers[term] for term in converted)
            return terms, _COUNT if by_hand == 1 else Quantity(Kind.RATIO, by_hand)
        if len(units) > 1:
            return terms, _UNKNOWN
        unit = units.pop()
        is_duration = unit < SECOND and any(term.quantity.is_duration for term in powers)
        if is_duration and power < 0:
            raise _unclear(terms)
        return terms, _raised(Quantity(Kind.LENGTH, unit, is_duration), power)

    def _in_pairs(self, call: Call, factors: Iterator[_Term]) -> _Term:
        """A product with at most one length or rate among its factors."""
        a, b = (
            self._in_pairs(part, factors)
            if (part := _part(call, arg)) is not None
            else next(factors)
            for arg in call.args
        )
        sign = 1 if call.op == "mul" else -1
        by_duration = sign < 0 and b.quantity.needs_unit
        if by_duration and self._in_one_unit([a, b])[1].kind is Kind.UNKNOWN:
            return _Term(_with_args(call, [a, b]), _UNKNOWN)
        if sign < 0 and a.quantity.needs_unit and b.kind is Kind.UNKNOWN:
            raise _unclear([a, b])  # a ratio if the divisor is a length, else a shorter length
        if sign < 0 and a.kind is Kind.LENGTH and a.quantity.unit == SECOND:
            self._note_constants([b.expr])
        self._note_factors(call, a.quantity if a.quantity.has_unit else _raised(b.quantity, sign))
        return _Term(_with_args(call, [a, b]), _of_pair(a, b, sign))

    def _note_factors(self, call: Call, timed: Quantity) -> None:
        """Notes the numbers in a product that may be durations, and would cancel its seconds."""
        if timed.has_unit and timed.unit == SECOND:
            for constant, sign in _constants(call, 1):
                if sign * timed.power < 0 and is_multiple(abs(_number(constant) or 0), MINUTE / 2):
                    self._note_constants([constant])

    def _note_constants(self, values: Sequence[Expr]) -> None:
        for constant in values:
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
    if not math.isfinite(size) or size > 10**16:
        return False
    is_half_minutes, digits = is_multiple(size, MINUTE / 2), f"{size:.0e}"
    if size == float(digits) and (digits[0] == "1" or (size > 1e9 and not is_half_minutes)):
        return False  # 1e6 converts a unit, and 5e9 stands for "never"
    if size >= 10**10:
        return is_multiple(size, MILLISECOND)
    is_fraction = size > 1e5 and is_multiple(size, SECOND / 20) and size % (DAY / SECOND) != 0
    return isinstance(number, float) and (is_half_minutes or is_fraction)


def _part(call: Call, arg: Expr) -> Call | None:
    """The argument, if it continues the product. A constant, which may convert a unit, ends it."""
    if not isinstance(arg, Call) or not {call.op, arg.op} <= {"mul", "div"}:
        return None
    return arg if all(_number(each) is None for each in (*call.args, *arg.args)) else None


def _signed(call: Call, sign: int) -> Iterator[tuple[Expr, int]]:
    return zip(call.args, (sign, sign if call.op == "mul" else -sign), strict=True)


def _factors(call: Call, sign: int) -> Iterator[tuple[Expr, int]]:
    """The factors of a product from left to right, with -1 for those that divide and else 1."""
    for arg, own in _signed(call, sign):
        yield from _factors(part, own) if (part := _part(call, arg)) is not None else [(arg, own)]


def _constants(expr: Expr, sign: int) -> Iterator[tuple[Expr, int]]:
    """The plain numbers among the factors of a product, at any depth."""
    if isinstance(expr, Call) and expr.op in ("mul", "div", "floordiv"):
        for arg, own in _signed(expr, sign):
            yield from _constants(arg, own)
    elif _number(expr) is not None:
        yield expr, sign


def _with_factors(call: Call, factors: Iterator[_Term]) -> Call:
    terms = [
        _Term(_with_factors(part, factors), _UNKNOWN)
        if (part := _part(call, a)) is not None
        else next(factors)
        for a in call.args
    ]
    return _with_args(call, terms)


def _as_duration(terms: Sequence[_Term], signs: Sequence[int]) -> Quantity | None:
    """``(t1 - t2) * seconds(1)`` takes the difference as a number of seconds."""
    if signs == [1, 1]:
        for length, factor in (terms, terms[::-1]):
            is_second = isinstance(factor.expr, DurationLit) and factor.expr.value == SECOND
            if is_second and factor.quantity.unit == 1 and length.quantity == _SECONDS:
                return factor.quantity
    return None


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
    if not term.quantity.has_unit or term.quantity.unit != 1:
        return term
    expr, seconds = term.expr, replace(term.quantity, unit=SECOND)
    if isinstance(expr, DurationLit) and isinstance(expr.value, int | float):
        return _Term(DurationLit(expr.value / SECOND, "float", SECOND), seconds)
    return _Term(Call("div", (expr, Lit(float(SECOND) ** seconds.power, "float"))), seconds)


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


def _of_pair(a: _Term, b: _Term, sign: int) -> Quantity:
    """What ``a * b ** sign`` measures, if at most one of the two has a unit."""
    kinds = {a.kind, b.kind}
    for term, own, other, others in ((a, 1, b, sign), (b, sign, a, 1)):
        factor = float(_number(other.expr) or 1) ** others
        if term.kind is Kind.RATIO and own > 0 and math.isclose(factor, term.quantity.unit or 1e6):
            raise DefinitionError(
                "lengths of time in different units cancel, and the result is then scaled as if "
                "to convert between seconds and microseconds",
                "Leave out the factor: the units are converted already. If it has another purpose, "
                "apply it to one operand, as in col('bytes') / 1e6 / elapsed * hours(1).",
            )
        if term.quantity.has_unit:
            return _rescaled(term.quantity, 1 / factor) if own > 0 else _raised(term.quantity, -1)
    if kinds == {Kind.CONSTANT}:
        return _CONSTANT
    return _UNKNOWN if Kind.UNKNOWN in kinds else _COUNT


def _rescaled(length: Quantity, divisor: float) -> Quantity:
    """The quantity after a division: by 2 it is half as long, by 3,600 it is in another unit."""
    if length.kind is Kind.POWER:
        return _rescaled_power(length, divisor)
    unit = length.unit * divisor
    for known in (1, MILLISECOND, SECOND, MINUTE):
        if math.isclose(unit, known):
            return replace(length, unit=known)
    is_nanoseconds = math.isclose(unit, 1e-3) and not length.is_duration
    return replace(length, unit=unit) if is_multiple(unit, HOUR) or is_nanoseconds else length


def _rescaled_power(quantity: Quantity, divisor: float) -> Quantity:
    """A rate times 3,600 may be per hour, or 3,600 times as high: its unit is then unclear."""
    unit = quantity.unit * abs(divisor) ** (1 / quantity.power)
    if math.isclose(unit, quantity.unit):
        return quantity
    if quantity.unit == 1 and math.isclose(unit, SECOND):
        return replace(quantity, unit=SECOND)
    is_unit = math.isclose(unit, 1) or math.isclose(unit, MINUTE) or is_multiple(unit, HOUR)
    return replace(quantity, unit=0) if is_unit else quantity


def _raised(quantity: Quantity, exponent: float) -> Quantity:
    """What a power of the quantity measures."""
    power = quantity.power * exponent
    if not quantity.has_unit or not power:
        return _UNKNOWN
    return replace(quantity, kind=Kind.LENGTH if power == 1 else Kind.POWER, power=power)


def _result(call: Call, argument: Quantity) -> Quantity:
    """What the result of any other operation measures."""
    if call.op == "cast" and call.params[0] == "time":
        return _TIME
    if call.op == "cast" and argument.kind is Kind.TIME:
        return _MICROSECONDS if call.params[0] == "int" else _UNKNOWN
    if call.op == "sqrt":
        return _raised(argument, 0.5)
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
