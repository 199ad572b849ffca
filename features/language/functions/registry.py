"""The registry of expression functions.

``@define`` on a method holds all that there is to know about a function. Type checking, unit
conversion, both compilers, the reference page and a property test read it from here.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from functools import cached_property, wraps
from typing import Any, NamedTuple, cast

from tondo.features.errors import DefinitionError
from tondo.features.language.uncalled import UncalledFunction
from tondo.features.values.dtypes import DType

NUMBERS = ("int", "float")
SCALARS = ("bool", "int", "float", "str", "time")
OVERFLOW = "a 64-bit integer overflow"


class Unit(Enum):
    """How a function treats units of time. A list or a map has the unit of its values."""

    UNKNOWN = auto()
    COUNT = auto()
    """The result has no unit."""
    TIME = auto()
    """The result is a timestamp."""
    KEEP = auto()
    """The result has the unit of the first argument."""
    SHARE = auto()
    """The arguments are converted to one unit, which the result has too."""
    CHOOSE = auto()
    """Like ``SHARE``, except for the first argument, which chooses among the others."""
    COMPARE = auto()
    """The arguments are converted to one unit, and the result has none."""
    SEARCH = auto()
    """Like ``COMPARE``, but the second argument may be a key or a substring."""
    PLAIN = auto()
    """The argument should be a plain number, so a duration gets a warning."""
    SQUARE = auto()
    ROOT = auto()
    POWER = auto()
    PRODUCT = auto()
    DOT = auto()
    CAST = auto()


class Nulls(Enum):
    """How a function handles null arguments."""

    PROPAGATE = auto()
    """Plain values. The compilers return null if an argument is null."""
    HANDLE = auto()
    """``row`` also gets None, and ``column`` takes and returns ``MaskedColumn`` objects."""
    LAZY = auto()
    """Like ``HANDLE``, but ``row`` takes and returns compiled functions, so it can skip some."""


@dataclass(frozen=True)
class Overload:
    """A function's implementation for certain types.

    Both forms receive the arguments, followed by the call's constant parameters.

    Attributes:
        signature: Such as ``list<T>, int -> T``. ``...`` repeats the last argument, and ``|``
            separates alternatives. An int is accepted as a float.
        row: Computes one value. It returns None for null, and raises ValueStateError for ``error``.
        column: Computes a column with the same bits. Without it, ``row`` is applied to each value.
        types: The types that ``T`` can be, or None for all.
        fails: What can cause the state ``error``, or a function that gets it from the call.
    """

    signature: str
    row: Callable[..., Any]
    column: Callable[..., Any] | None = None
    types: tuple[DType, ...] | None = None
    fails: str | Callable[[Any], str] = ""

    @cached_property
    def result(self) -> str:
        """The pattern of the result's type."""
        return self.signature.partition(" -> ")[2]

    def patterns(self, count: int) -> list[str] | None:
        """Returns the type patterns of ``count`` arguments, or None if that count is wrong."""
        patterns = self.signature.partition(" -> ")[0].split(", ")
        if patterns[-1] == "...":
            patterns.pop()
            patterns += patterns[-1:] * (count - len(patterns))
        return patterns if len(patterns) == count else None


@dataclass(frozen=True, slots=True)
class Function:
    """An expression function. ``define`` describes the fields."""

    op: str
    builder: Callable[..., Any]
    overloads: tuple[Overload, ...]
    examples: Mapping[str, Any]
    unit: Unit
    nulls: Nulls
    symbol: str
    hint: str
    constants_from: int | None
    prepare: Callable[..., Any] | None
    check: Callable[[Any], None] | None
    is_reduction: bool
    zone_argument: int | None
    calendar: CalendarPart | None

    @property
    def name(self) -> str:
        """The operator or name that users write."""
        return self.symbol or self.builder.__name__.strip("_")


class CalendarPart(NamedTuple):
    """The values of a calendar part, and the µs after which they repeat. None for a year."""

    values: range | None = None
    cycle: int | None = None


FUNCTIONS: dict[str, Function] = {}
"""All functions by their stored name. Importing ``expressions`` fills it."""


def define[Builder: Callable[..., Any]](
    *overloads: Overload,
    examples: Mapping[str, Any],
    op: str = "",
    unit: Unit = Unit.UNKNOWN,
    nulls: Nulls = Nulls.PROPAGATE,
    symbol: str = "",
    hint: str = "",
    constants_from: int | None = None,
    prepare: Callable[..., Any] | None = None,
    check: Callable[[Any], None] | None = None,
    is_reduction: bool = False,
    zone_argument: int | None = None,
    calendar: CalendarPart | None = None,
) -> Callable[[Builder], Builder]:
    """Registers the decorated method or function, which builds the expression.

    Args:
        overloads: The first one that fits is used. A shorthand for other functions has none.
        examples: Code and its result, for the row in ``docs/reference/functions.md``.
        op: The stored name, which must never change. Defaults to the Python name.
        unit: How durations are converted.
        nulls: Whether the implementations see nulls.
        symbol: The operator, if it is one.
        hint: What to do about arguments of other types. Defaults to a list of the signatures.
        constants_from: The index from which arguments are constants. They have types and units,
            but the implementations receive them as parameters.
        prepare: Combines the parameters into one, such as a compiled pattern, once.
        check: Raises DefinitionError for a call that has valid types but is a mistake.
        is_reduction: Whether it gives the same result for a map as for the map's ``values()``.
        zone_argument: The index of the argument that names a time zone, if the call has that many.
        calendar: Set for a part of the calendar, which can follow ``in_zone``.
    """

    def register(builder: Builder) -> Builder:
        function = Function(
            op=op or builder.__name__.strip("_"),
            builder=builder,
            overloads=overloads,
            examples=examples,
            unit=unit,
            nulls=nulls,
            symbol=symbol,
            hint=hint,
            constants_from=constants_from,
            prepare=prepare,
            check=check,
            is_reduction=is_reduction,
            zone_argument=zone_argument,
            calendar=calendar,
        )
        FUNCTIONS[function.op] = function
        return explain_arguments(next(iter(examples)))(builder)

    return register


class WrongArguments(DefinitionError, TypeError):
    """Raised for a call that does not fit the function's signature."""


def explain_arguments[Builder: Callable[..., Any]](example: str) -> Callable[[Builder], Builder]:
    """Makes a function respond to missing and unknown arguments with an example."""

    def decorate(builder: Builder) -> Builder:
        @wraps(builder)
        def build(*args: Any, **kwargs: Any) -> Any:
            try:
                return builder(*args, **kwargs)
            except TypeError:
                signature = inspect.signature(builder)
                try:
                    signature.bind(*args, **kwargs)
                except TypeError as error:
                    raise WrongArguments(
                        f"{format_usage(builder)}: {error}", f"For example: {example}."
                    ) from None
                raise

        is_method = "." in builder.__qualname__
        return cast("Builder", build if is_method else UncalledFunction(build))

    return decorate


def format_usage(builder: Callable[..., Any]) -> str:
    """Formats a function's name and parameters, such as ``clip(low=None, high=None)``."""
    parameters = [
        parameter.replace(annotation=parameter.empty)
        for parameter in inspect.signature(builder).parameters.values()
        if parameter.name not in ("self", "more")
    ]
    return f"{builder.__name__}{inspect.Signature(parameters)}"


def unit_of(op: str) -> Unit:
    """Returns how an operation treats units. Type checking reports an unknown one."""
    if op == "previous":  # not a function of one row, so it is not registered
        return Unit.KEEP
    return FUNCTIONS[op].unit if op in FUNCTIONS else Unit.UNKNOWN
