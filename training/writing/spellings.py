"""Finds the call of the public API that builds an expression node or an aggregation.

A guess counts only if running it gives the same node. Most functions take their node's arguments
and parameters in order, so a new function usually needs no code here.
"""

from __future__ import annotations

import inspect
import operator
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import cache
from typing import Any

from tondo import features
from tondo.features.durations import DAY, Duration, DurationPower, ScaledDuration
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.equivalence import computation_key
from tondo.features.language.expressions import Aggregated, Call, DurationLit, Expr, Lit, Operand
from tondo.features.language.functions.registry import FUNCTIONS
from tondo.features.language.previous import node_by, node_within
from tondo.features.values.dtypes import DType, element_dtype
from tondo.features.values.frozen import structural_key
from tondo.features.values.timestamps import from_epoch_micros

_TYPES = {"bool": bool, "float": float, "int": int, "str": str, "time": datetime}
_signature = cache(inspect.signature)


@dataclass(frozen=True, slots=True, eq=False)
class Spelling:
    """A call of a method of ``receiver``, or of a function in ``tondo.features`` without one.

    An operator has the name of its special method, and all its operands in ``args``.
    """

    name: str
    args: Sequence[Any] = ()
    receiver: Any = None
    options: Mapping[str, Any] = field(default_factory=dict)

    def run(self) -> Any:
        """Makes the call."""
        owner: Any = self.receiver.run() if isinstance(self.receiver, Spelling) else self.receiver
        if owner is None:
            owner = operator if self.name.startswith("__") else features
        return getattr(owner, self.name)(*self.args, **self.options)


def python_type(dtype: DType, *, maps: bool = False) -> Any:
    """Returns a type such as ``list[float]``. A map keeps its name unless ``maps`` is set."""
    if dtype in _TYPES or ("map<" in dtype and not maps):
        return _TYPES.get(dtype, dtype)
    item = python_type(element_dtype(dtype))
    return list[item] if dtype.startswith("list<") else dict[str, item]  # type: ignore[valid-type]


def python_time(micros: int) -> datetime | int:
    """Converts UTC µs to a datetime, unless it is outside the calendar."""
    with suppress(OverflowError):
        return from_epoch_micros(micros)
    return micros


def python_constant(node: Any) -> Any:
    """Returns the value from which ``lit`` builds a node, or else the node itself."""
    if not isinstance(node, Lit):
        return node
    value: Any = node.value
    if isinstance(node, DurationLit):
        match node.as_power:
            case Call("pow", (_, Lit(power))) | Call("neg", (Call("pow", (_, Lit(power))),)):
                value = DurationPower(value, float(power or 0))
            case _:
                value = Duration(value) if node.dtype == "int" else ScaledDuration(value, node.unit)
    elif node.dtype == "time" and value is not None:
        value = python_time(value)
        value = value.date() if node.is_date else value
    return value if _is_same(features.lit(value), node) else node


def spell_call(node: Call) -> Spelling | None:
    """Returns the most readable way to build a node, or None if the public API has none."""
    for convert in (python_constant, lambda arg: arg):
        for spelling in _guesses(node, [*map(convert, node.args)]):
            with suppress(DefinitionError, TypeError, ValueError):
                if _is_same(spelling.run(), node):
                    return spelling
    return None


def _is_same(a: Any, b: Any) -> bool:
    if a is b:  # a guess is built from the node's own arguments, so the comparison ends early
        return True
    if isinstance(a, Call) and isinstance(b, Call):
        is_same_call = (a.op, len(a.args), repr(a.params)) == (b.op, len(b.args), repr(b.params))
        return is_same_call and all(map(_is_same, a.args, b.args))
    return bool(structural_key(a) == structural_key(b))


def _guesses(node: Call, values: list[Any]) -> Iterator[Spelling]:
    """Yields candidates. ``values`` are the node's arguments, possibly as Python constants."""
    yield from _irregular_guesses(node, values)
    if (function := FUNCTIONS.get(node.op)) is None:
        return
    name, first, rest = function.builder.__name__, node.args[0], values[1:]
    if function.symbol:
        yield from _operator_guesses(f"__{name.strip('_')}__", node, values)
    elif hasattr(Operand, name):
        yield _method(first, name, *rest, *node.params)
        yield _method(first, name, rest)
    elif name in features.__all__:
        yield Spelling(name, values)


def _operator_guesses(name: str, node: Call, values: list[Any]) -> Iterator[Spelling]:
    match node:
        case Call("eq" | "ne", (Call() as left, Call("eq" | "ne", (Aggregated(), _)) as right)):
            # An aggregation's == returns a subclass, for which Python would swap the operands.
            yield Spelling(name, [right], left)
        case Call("eq" | "ne", (_, Lit(bool()))):  # linters reject == True
            yield Spelling(name, node.args)
    if any(isinstance(value, Expr) for value in values):
        yield Spelling(name, values)
    yield Spelling(name, [node.args[0], *values[1:]])


def _irregular_guesses(node: Call, values: list[Any]) -> Iterator[Spelling]:
    """Yields shorthands, and functions whose node does not list their arguments in order."""
    first, rest = node.args[0], values[1:]
    match node.op, *node.params:
        case ["not"] if isinstance(first, Call):
            yield _method(first.args[0], "is_not_null")
        case ["if"]:
            yield _method(node.args[2], "fill_nan", rest[0])
            yield _method(node.args[2], "clip", rest[0])
            yield _method(node.args[2], "clip", None, rest[0])
            yield _when_chain(node)
        case ["lookup"] if isinstance(first, Call):
            table = dict(zip(map(python_constant, first.args[1:]), rest[1:], strict=False))
            yield _method(first.args[0], "lookup", table, rest[0])
        case ["coalesce" | "greatest" | "least"] if not rest:
            yield Spelling(node.op, [values])
        case "cast" | "try_cast", str(dtype):
            yield _method(first, "cast", python_type(dtype), node.op == "cast")
        case "slice", start, stop:
            yield Spelling("__getitem__", [first, slice(start or None, stop)])
        case "round", decimals, is_even:
            yield _method(first, "round", decimals, *["half_away_from_zero"] * (not is_even))
        case "gather", fill_zero, *keys:
            yield _method(first, "gather", keys, fill_zero)
        case "entropy" | "extract", *params, _:  # their last default is computed
            yield _method(first, node.op, *params)
        case "parse_time", format, is_strict:
            yield _method(first, "parse_time", format, rest[0] if rest else None, is_strict)
        case "truncate" | "date" | "offset_by" | "strftime", *params:
            args = [Duration(each) if isinstance(each, int) else each for each in params]
            args = ["day"] if (node.op, params) == ("truncate", [DAY]) else args
            yield _method(first, node.op, *args)
            yield _method(Call("in_zone", node.args), node.op, *args)
        case "previous", *_:
            by, within = [*node_by(node)], node_within(node)
            options = {"by": by[0] if len(by) == 1 else by, "within": within and Duration(within)}
            yield Spelling("previous", [first], options={k: v for k, v in options.items() if v})
        case [str(op)] if (
            isinstance(first, Call) and first.op == "in_zone" and hasattr(Operand, op)
        ):
            yield _method(first.args[0], op)  # a truncated time keeps its zone


def _when_chain(node: Expr) -> Spelling:
    chain = None
    while isinstance(node, Call) and node.op == "if":
        condition, value, node = node.args
        chain = Spelling("then", [python_constant(value)], Spelling("when", [condition], chain))
    return Spelling("otherwise", [python_constant(node)], chain)


def _method(receiver: Expr, name: str, *values: Any) -> Spelling:
    args, options = _omit_defaults(getattr(Operand, name), [receiver, *values])
    return Spelling(name, args[1:], receiver, options)


def _omit_defaults(
    function: Callable[..., Any], values: Sequence[Any]
) -> tuple[list[Any], dict[str, Any]]:
    """Divides values for a function's parameters, in their order, into arguments and options."""
    args, options = list[Any](), {}
    parameters = _signature(function).parameters.values()
    for index, (parameter, value) in enumerate(zip(parameters, values, strict=False)):
        if type(value) is type(parameter.default) and value == parameter.default:
            continue
        is_unclear = parameter.name in ("k", "ddof", "default", "half_life", "mode")
        if parameter.kind is parameter.KEYWORD_ONLY or index > len(args) or is_unclear:
            options[parameter.name] = value
        else:
            args.append(value)
    return args, options


def spell_aggregation(node: Aggregation) -> Spelling | None:
    """Returns the calls that build an aggregation, or None if the public API has none."""
    function = getattr(features, node.kind)
    settings = {
        "k": node.k,
        "distinct": node.is_distinct,
        "ddof": int(not node.is_population),
        "bias": node.is_population,
        "quantiles": [*node.quantiles],
        "quantile": next(iter(node.quantiles), None),
        "half_life": Duration(node.half_life or 0),
    }
    names = [*_signature(function).parameters][1:]
    values = [node.of, *(settings.get(name, node.against) for name in names)]
    args, options = _omit_defaults(function, values)
    spelling = Spelling(node.kind, args, options=options)
    if node.condition is not None:
        spelling = Spelling("where", [node.condition], spelling)
    if node.group is not None:
        spelling = Spelling("by", [node.group], spelling)
    if node.window is not None:
        ending = {} if node.ending is None else {"ending": Duration(node.ending)}
        spelling = Spelling("over", [Duration(node.window)], spelling, ending)
    if node.event_count is not None:
        spelling = Spelling("over", [features.events(node.event_count)], spelling)
    if node.includes_request:
        spelling = Spelling("including_request", [], spelling)
    with suppress(DefinitionError):
        if computation_key(spelling.run()) == computation_key(node):
            return spelling
    return None
